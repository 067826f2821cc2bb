//! Generates random v2 requests. They use all parameters and occasionally invalid values. They use few keys,
//! so that requests interact.

use harness::random::Random;
use std::fmt;

/// Number of requests in a program.
const REQUESTS: u64 = 50;

const TOP: [&str; 4] = ["a", "b", "_h", "c d"];
const BELOW: [&str; 4] = ["x", "_y", "é<&>", "x/z"];
const VALUES: [&str; 5] = ["1", "2", "", "a b&c=d", "<ü>"];
const FLAGS: [&str; 8] = ["true", "true", "true", "false", "1", "F", "", "yes"];
const TTLS: [&str; 5] = ["1000", "5000", "", "x", "-1"];
/// Parameters that change the effect of a request; most requests have none of them.
const SWITCHES: [&str; 6] = ["dir", "recursive", "prevExist", "refresh", "noValueOnSuccess", "quorum"];

type Parameters = Vec<(&'static str, String)>;

/// A random v2 request. `@` followed by a number stands for an index, relative to the start of the program.
#[derive(Clone, Debug)]
pub struct Request {
    pub method: &'static str,
    /// Path below `/v2/keys`.
    pub path: String,
    pub query: Parameters,
    pub form: Parameters,
    /// Waits for the first change from this index on, relative to the start of the program.
    pub waits_from: Option<u64>,
}

impl Request {
    pub fn new(method: &'static str, path: impl Into<String>, query: &[(&'static str, &str)]) -> Self {
        let query = query.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        Self { method, path: path.into(), query, form: Parameters::new(), waits_from: None }
    }

    pub fn is_sorted(&self) -> bool {
        self.query.iter().any(|(name, value)| *name == "sorted" && value == "true")
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { method, path, query, form, waits_from } = self;
        write!(f, "{method} {path:?}")?;
        waits_from.iter().try_for_each(|index| write!(f, " ?wait=true ?waitIndex=@{index}"))?;
        query.iter().try_for_each(|(name, value)| write!(f, " ?{name}={value:?}"))?;
        form.iter().try_for_each(|(name, value)| write!(f, " {name}={value:?}"))
    }
}

/// The last requests of every program. They delete every top-level directory, so that each wait below one of
/// them ends.
pub fn ends() -> Vec<Request> {
    let end = |top: &str| {
        [("DELETE", "recursive"), ("PUT", "dir"), ("DELETE", "dir")]
            .map(|(method, parameter)| Request::new(method, format!("/{top}"), &[(parameter, "true")]))
    };
    TOP.iter().flat_map(|top| end(top)).collect()
}

/// Increments the index without a visible change.
pub fn step() -> Request {
    Request::new("PUT", "/_step", &[])
}

/// Generates the same program for the same seed and number.
pub fn program(seed: u64, number: u64) -> Vec<Request> {
    let mut random = Random::new(seed, number);
    (0..REQUESTS).map(|passed| request(&mut random, passed)).collect()
}

fn path(random: &mut Random, passed: u64) -> String {
    let top = random.of(&TOP);
    match random.below(20) {
        0 => "/".into(),
        1 => format!("/{top}/"),
        2 => format!("/{top}/@{}", random.below(passed + 2)),
        3..10 => format!("/{top}"),
        _ => format!("/{top}/{}", random.of(&BELOW)),
    }
}

fn index(random: &mut Random, passed: u64) -> String {
    match random.below(12) {
        0 => "0".into(),
        1 => random.of(&["x", "", "-1"]).into(),
        _ => format!("@{}", (passed / 2 + 2).saturating_sub(random.below(8))),
    }
}

fn request(random: &mut Random, passed: u64) -> Request {
    let method = random
        .of(&["GET", "GET", "GET", "HEAD", "PUT", "PUT", "PUT", "PUT", "PUT", "POST", "DELETE", "DELETE"]);
    let mut request = Request::new(method, path(random, passed), &[]);
    if method == "GET" && random.one_in(4) {
        // Below a top-level directory, every wait ends; see `ends`.
        request.path = format!("/{}/{}", random.of(&TOP), random.of(&BELOW));
        request.waits_from = Some(random.below(passed + 1) + 1);
        if random.one_in(2) {
            request.query.push(("recursive", "true".into()));
        }
        return request;
    }
    if method == "POST" && request.path == "/" {
        request.path = format!("/{}", random.of(&TOP));
    }
    if method == "GET" && random.one_in(2) {
        request.query.push(("sorted", "true".into()));
    }
    let mut parameters = Parameters::new();
    for name in SWITCHES {
        if random.one_in(if name == "dir" || name == "recursive" { 4 } else { 10 }) {
            parameters.push((name, random.of(&FLAGS).into()));
        }
    }
    if !random.one_in(4) {
        parameters.push(("value", random.of(&VALUES).into()));
    }
    if random.one_in(8) {
        parameters.push(("ttl", random.of(&TTLS).into()));
    }
    if random.one_in(6) {
        parameters.push(("prevValue", random.of(&VALUES).into()));
    }
    if random.one_in(8) {
        parameters.push(("prevIndex", index(random, passed)));
    }
    for parameter in parameters {
        let has_form = matches!(method, "PUT" | "POST") && !random.one_in(5);
        if has_form { &mut request.form } else { &mut request.query }.push(parameter);
    }
    request
}
