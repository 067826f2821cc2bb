//! Reads Jepsen's histories of registers, as EDN or as log lines. docs/reference/histories.md has the rules.

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clojure_reader::edn::{self, Edn};
use quorate_checker::{
    BadLine,
    history::{Access, ClientId, Nanos, OpId, Outcome, Record, Refused, Request, Response},
};
use std::collections::{HashMap, HashSet};

/// The logger that prints operations. Other loggers write into the same file.
const LOGGERS: [&str; 2] = ["jepsen.util", "jepsen.print"];
const TYPES: [&str; 4] = [":invoke", ":ok", ":fail", ":info"];
const NO_REGISTER: &str =
    "this is not a register's history. Only registers with :read, :write and :cas can be checked";
/// Bounds the depth of one value, because it is dropped and printed recursively.
const COLLECTIONS_MAX: usize = 2_000;

/// The meaning of a `:cas` that ends with `:fail`.
#[derive(clap::ValueEnum, Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Reading {
    /// It had no effect
    #[default]
    Jepsen,
    /// Unless it has an error, it also saw another value
    Porcupine,
}

impl Reading {
    /// For the verdict.
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Jepsen => "Jepsen's reading: a failed :cas only had no effect",
            Self::Porcupine => "Porcupine's reading: a failed :cas saw another value",
        }
    }
}

/// The call or the end of an operation.
struct Line<'a> {
    number: usize,
    process: Edn<'a>,
    kind: Edn<'a>,
    function: Edn<'a>,
    value: Edn<'a>,
    has_error: bool,
    /// 0 if the history has no times.
    at: Nanos,
}

/// Each operation is numbered by the line of its call, if it has a line of its own.
pub fn parse(text: &str, reading: Reading) -> Result<Vec<Record>> {
    let first = skip_blanks(skip_blanks(text).trim_start_matches(['[', '(']));
    let lines = if first.starts_with(['{', '#']) { edn_lines(text)? } else { log_lines(text)? };
    let calls = || {
        lines.iter().filter(|line| {
            keyword(&line.kind) == "invoke" && matches!(line.process, Edn::Int(_)) && line.value != Edn::Nil
        })
    };
    let mut history =
        History { has_keys: calls().next().is_some() && calls().all(has_key), reading, ..History::default() };
    lines.iter().try_for_each(|line| history.add(line).map_err(at_line(line.number)))?;
    ensure!(
        history.last_op > 0,
        "line 1: the file has no operation; expected a line that begins with {{\"History\", Jepsen's EDN, or its log lines"
    );
    history.require_written_kinds()?;
    Ok(history.records)
}

fn at_line(line: usize) -> impl Fn(anyhow::Error) -> BadLine {
    move |error| BadLine { line, reason: format!("{error:#}") }
}

/// Skips the white space and the comments of EDN.
fn skip_blanks(mut text: &str) -> &str {
    loop {
        text = text.trim_start_matches(|letter: char| letter.is_whitespace() || letter == ',');
        if !text.starts_with(';') {
            return text;
        }
        text = text.split_once('\n').map_or("", |(_, rest)| rest);
    }
}

fn next_value<'a>(text: &mut &'a str, name: &str) -> Result<Edn<'a>> {
    let (value, rest) = edn::read(text)
        .map_err(|error| anyhow!("{name} is missing or is not valid EDN ({:?})", error.code))?;
    let source = &text[..text.len() - rest.len()];
    if source.matches(['[', '(', '{', '#']).count() > COLLECTIONS_MAX {
        std::mem::forget(value);
        bail!("{name} has more than {COLLECTIONS_MAX} collections");
    }
    *text = rest;
    Ok(value)
}

/// Maps, one after the other or in one vector or list.
fn edn_lines(text: &str) -> Result<Vec<Line<'_>>, BadLine> {
    let inside = skip_blanks(text).strip_prefix(['[', '(']);
    let (mut rest, mut counted, mut number, mut lines) = (inside.unwrap_or(text), text, 1, Vec::new());
    loop {
        rest = skip_blanks(rest);
        number += counted[..counted.len() - rest.len()].matches('\n').count();
        counted = rest;
        let after_end = if inside.is_some() { rest.strip_prefix([']', ')']) } else { Some(rest) };
        if after_end.is_some_and(|rest| skip_blanks(rest).is_empty()) {
            return Ok(lines);
        }
        lines.push(edn_line(number, &mut rest).map_err(at_line(number))?);
    }
}

fn edn_line<'a>(number: usize, text: &mut &'a str) -> Result<Line<'a>> {
    let value = next_value(text, "an operation")?;
    let map = if let Edn::Tagged(_, map) = &value { map } else { &value };
    let field = |name: &'static str| map.get(&Edn::Key(name.into())).cloned();
    let required =
        |name| field(name).with_context(|| format!("an operation must be a map with the key :{name}"));
    Ok(Line {
        number,
        process: required("process")?,
        kind: required("type")?,
        function: required("f")?,
        value: field("value").unwrap_or(Edn::Nil),
        has_error: ["error", "exception"].into_iter().filter_map(field).any(|error| error != Edn::Nil),
        at: if let Some(Edn::Int(time)) = field("time") { time.try_into().unwrap_or(0) } else { 0 },
    })
}

/// `PROCESS TYPE FUNCTION VALUE [ERROR]`, alone or after the name of the logger.
fn log_lines(text: &str) -> Result<Vec<Line<'_>>, BadLine> {
    // At the end of a log, the analysis repeats operations without the logger.
    let (has_logger, mut lines) = (LOGGERS.iter().any(|logger| text.contains(logger)), Vec::new());
    for (number, line) in (1..).zip(text.lines()) {
        let logged = LOGGERS.iter().find_map(|logger| line.split_once(logger)).map(|(_, rest)| rest);
        if has_logger && logged.is_none() {
            continue;
        }
        let rest = logged.map_or(line, |rest| rest.trim_start_matches(':').trim_start_matches([' ', '-']));
        let mut words = rest.split_whitespace();
        let is_client = words.next().is_some_and(|process| process.parse::<i64>().is_ok());
        let kind = words.next().unwrap_or_default();
        if is_client && (logged.is_some() || kind.starts_with(':'))
            || TYPES.contains(&kind) && !rest.starts_with(':')
        {
            lines.push(log_line(number, rest).map_err(at_line(number))?);
        }
    }
    Ok(lines)
}

fn log_line(number: usize, mut text: &str) -> Result<Line<'_>> {
    let mut next = |name| next_value(&mut text, name);
    let (process, kind) = (next("the process")?, next("the type")?);
    let (function, value) = (next("the function")?, next("the value")?);
    Ok(Line { number, process, kind, function, value, has_error: !text.trim().is_empty(), at: 0 })
}

fn keyword<'a>(value: &'a Edn<'_>) -> &'a str {
    if let Edn::Key(name) = value { name } else { "" }
}

fn pair<'a>(value: &'a Edn<'a>) -> Option<[&'a Edn<'a>; 2]> {
    match value {
        Edn::Vector(items) | Edn::List(items) => {
            <&[_; 2]>::try_from(items.as_slice()).ok().map(<[_; 2]>::each_ref)
        }
        _ => None,
    }
}

/// Whether a call has the value `[KEY VALUE]` of `jepsen.independent`.
fn has_key(line: &Line<'_>) -> bool {
    pair(&line.value).is_some_and(|[_, value]| keyword(&line.function) != "cas" || pair(value).is_some())
}

fn content(value: &Edn<'_>) -> Option<String> {
    (*value != Edn::Nil).then(|| value.to_string())
}

/// The kind of a collection. Vectors and lists are equal in Clojure.
fn collection(value: &Edn<'_>) -> Option<&'static str> {
    match value {
        Edn::Map(_) => Some("map"),
        Edn::Set(_) => Some("set"),
        Edn::Vector(_) | Edn::List(_) => Some("list"),
        Edn::Tagged(_, inner) => collection(inner),
        _ => None,
    }
}

#[derive(Default)]
struct History<'a> {
    has_keys: bool,
    reading: Reading,
    records: Vec<Record>,
    last_op: OpId,
    /// The call of each process that has not ended yet.
    open: HashMap<ClientId, (OpId, &'a Line<'a>)>,
    /// The kinds of collections that calls write.
    written_kinds: HashSet<&'static str>,
    /// The line of the first read of each kind of collection.
    read_kinds: HashMap<&'static str, usize>,
}

impl<'a> History<'a> {
    fn add(&mut self, line: &'a Line<'a>) -> Result<()> {
        // The order of the lines counts. Their times come from several threads.
        let at = line.at.max(self.records.last().map_or(0, Record::at));
        let client = match line.process {
            Edn::Key(_) if keyword(&line.process) == "nemesis" || keyword(&line.kind) == "info" => {
                return Ok(());
            }
            Edn::Int(number) if let Ok(client) = ClientId::try_from(number) => client,
            _ => bail!("the process is {}, but must be a number or :nemesis", line.process),
        };
        ensure!(
            TYPES.contains(&line.kind.to_string().as_str()),
            "the type is {}, but must be one of {}",
            line.kind,
            TYPES.join(", ")
        );
        let record = match (keyword(&line.kind), self.open.remove(&client)) {
            ("invoke", Some((_, call))) => {
                bail!("process {client} has not ended its operation of line {}", call.number)
            }
            ("invoke", None) => {
                self.last_op = (self.last_op + 1).max(line.number as OpId);
                self.open.insert(client, (self.last_op, line));
                Record::Invoke { op: self.last_op, client, at, request: self.request(line)? }
            }
            (_, Some((op, call))) => Record::Return { op, at, outcome: self.outcome(call, line)? },
            (_, None) => bail!("process {client} ends an operation, but has invoked none"),
        };
        self.records.push(record);
        Ok(())
    }

    /// Other workloads also have the function `:read`, such as a bank, whose reads return all accounts. For a register,
    /// such a read would be a violation, because nobody has written its value.
    fn require_written_kinds(&self) -> Result<(), BadLine> {
        let unwritten = self.read_kinds.iter().filter(|(kind, _)| !self.written_kinds.contains(*kind));
        unwritten.min_by_key(|(_, line)| **line).map_or(Ok(()), |(kind, line)| {
            Err(at_line(*line)(anyhow!(
                "a read returns a {kind}, but no operation writes one: {NO_REGISTER}"
            )))
        })
    }

    /// The name of the register, and the value without the key.
    fn split(&self, value: &'a Edn<'a>) -> Result<(String, &'a Edn<'a>)> {
        if !self.has_keys {
            return Ok(("the register".into(), value));
        }
        let [key, value] =
            pair(value).with_context(|| format!("the value is {value}, but must be [KEY VALUE]"))?;
        Ok((format!("register {key}"), value))
    }

    fn request(&mut self, line: &'a Line<'a>) -> Result<Request> {
        let (name, value) = self.split(&line.value)?;
        let access = match keyword(&line.function) {
            "read" => Access::Read,
            "write" => {
                self.written_kinds.extend(collection(value));
                Access::Write(content(value))
            }
            "cas" => {
                let values = pair(value)
                    .with_context(|| format!("the value of :cas is {value}, but must be [FROM TO]"));
                let [from, to] = values?;
                self.written_kinds.extend(collection(to));
                Access::Swap { from: content(from), to: content(to) }
            }
            _ => bail!("the function is {}: {NO_REGISTER}", line.function),
        };
        Ok(Request::Register { name, access })
    }

    fn outcome(&mut self, call: &Line<'a>, end: &'a Line<'a>) -> Result<Outcome> {
        ensure!(
            call.function == end.function,
            "this line ends {}, but line {} has invoked {}",
            end.function,
            call.number,
            call.function
        );
        let response = match (keyword(&end.kind), keyword(&end.function)) {
            ("info", _) => return Ok(Outcome::Unknown),
            ("ok", "read") => {
                let (_, value) = self.split(&end.value)?;
                if let Some(kind) = collection(value) {
                    self.read_kinds.entry(kind).or_insert(end.number);
                }
                Response::Read(content(value))
            }
            ("ok", _) if end.value == call.value || end.value == Edn::Nil => Response::Written(true),
            ("ok", _) => {
                bail!("the value is {}, but line {} has invoked {}", end.value, call.number, call.value)
            }
            // Old releases of Jepsen put an error in the place of the value.
            (_, "cas") if self.reading == Reading::Porcupine && !end.has_error && end.value == call.value => {
                Response::Written(false)
            }
            _ => return Ok(Outcome::Refused(Refused::Other("failed".into()))),
        };
        Ok(Outcome::Ok { response })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_checker::{BUDGET, history::Store, search};

    fn parse(text: &str) -> Result<Vec<Record>> {
        super::parse(text, Reading::Porcupine)
    }

    fn is_valid(text: &str) -> bool {
        search(&parse(text).expect(text), Store::Exclusive, BUDGET).is_ok()
    }

    #[test]
    fn all_formats_give_the_same_records() {
        let expected = parse("3 :invoke :cas [nil 2]\n3 :ok :cas [nil 2]").expect("plain lines");
        let map = |kind| format!("{{:type :{kind}, :f :cas, :value [nil 2], :process 3}}");
        let (call, end) = (map("invoke"), map("ok"));
        for text in [
            "INFO  jepsen.util - 3\t:invoke\t:cas\t[nil 2]\n\
             INFO [2020-01-01 10:00:00,000] jepsen worker 3 - jepsen.util 3\t:ok\t:cas\t[nil 2]\n\
             INFO  jepsen.util - :nemesis\t:info\t:start\tCut off {\nINFO  jepsen.core - Run complete"
                .into(),
            format!("{call}\n{end}\n{{:type :info, :f :start, :process :nemesis}}"),
            format!("[{call} ; a comment\n #jepsen.history.Op{end}]\n"),
        ] {
            assert_eq!(parse(&text).expect(&text), expected);
        }
    }

    #[test]
    fn for_porcupine_only_a_swap_that_fails_without_an_error_says_something_about_the_value() {
        let history = "0 :invoke :write 1\n0 :ok :write 1\n0 :invoke :cas [1 2]\n0 :fail :cas";
        assert!(!is_valid(&format!("{history} [1 2]")));
        assert!(is_valid(&format!("{history} [1 2] :no-leader")));
        assert!(is_valid(&format!("{history} :timed-out")));
    }

    #[test]
    fn independent_keys_are_separate_registers() {
        let history =
            "0 :invoke :write [7 1]\n0 :ok :write [7 1]\n0 :invoke :read [K nil]\n0 :ok :read [K nil]";
        assert!(is_valid(&history.replace('K', "8")));
        assert!(!is_valid(&history.replace('K', "7")));
    }

    #[test]
    fn the_history_of_another_workload_is_no_violation() {
        let read = |value| format!("0 :invoke :read nil\n0 :ok :read {value}");
        for text in [
            read("{0 10, 1 20}"),
            read("[10 20]"),
            read("#{1 2}"),
            format!("1 :invoke :write 5\n1 :ok :write 5\n{}", read("{0 5}")),
            format!("{}\n0 :invoke :transfer {{:from 0, :to 1, :amount 5}}", read("{0 10, 1 20}")),
        ] {
            let error = parse(&text).expect_err(&text).to_string();
            assert!(error.contains("not a register's history"), "{error}");
        }
        let written = "1 :invoke :write {0 5}\n1 :ok :write {0 5}";
        assert!(is_valid(&format!("{written}\n{}", read("{0 5}"))));
        assert!(!is_valid(&format!("{written}\n{}", read("{0 6}"))));
    }

    #[test]
    fn a_malformed_history_gets_the_line_and_the_reason() {
        let call = "{:type :invoke, :f :read, :process 0}";
        for (text, expected) in [
            ("hello", "line 1: the file has no operation"),
            ("\n0 :ok :read 1", "line 2: process 0 ends an operation"),
            ("0 :invoke :read nil\n0 :invoke :read nil", "line 2: process 0 has not ended"),
            ("0 :invoke :read nil\n0 :ok :write 1", "line 2: this line ends :write"),
            ("0 :invoke :read nil\n0 :okay :read 1", "line 2: the type is :okay"),
            ("0 :invoke :read nil\n0 :ok :read", "line 2: the value is missing"),
            ("0 :invoke :add 1", "line 1: the function is :add"),
            ("0 :invoke :cas 1", "line 1: the value of :cas is 1"),
            (&format!("{call}\n\n{{:type :ok"), "line 3: an operation is missing or is not valid"),
            (&format!("[{call}\n"), "line 2: an operation is missing"),
            (&format!("{call}\n{{:type :ok}}"), "line 2: an operation must be a map with the key :process"),
            ("0 :invoke :write 1\n0 :ok :write 2", "line 2: the value is 2"),
            (
                &format!("{{:value {}{}}}", "[".repeat(3_000), "]".repeat(3_000)),
                "line 1: an operation has more than",
            ),
        ] {
            let error = parse(text).expect_err(expected).to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
