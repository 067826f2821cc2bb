//! Runs the same etcdctl commands and JSON requests against etcd 3.7.1 and Quorate. Output and exit codes
//! must be equal.
//!
//! Every command runs on a single member, and on the leader and both followers of a three-member cluster.

mod cases;
mod command_line;
mod members;
mod normalise;
mod runner;

use crate::{
    compatibility::compare::normalise::Normaliser,
    harness::{
        process::{Cluster, Server},
        programs,
    },
};
use cases::CASES;
use runner::{CommandResult, Runner};
use std::{
    error::Error,
    fmt::Write as _,
    path::Path,
    process::{Command, Stdio},
};

#[derive(clap::Args, Debug)]
pub struct Options {
    /// Compare etcd with itself: any difference is an error of the suite.
    #[arg(long)]
    self_check: bool,
    /// Also run `check perf` against Quorate (a minute).
    #[arg(long)]
    check_perf: bool,
    /// Print the output of every command, not only of those that differ.
    #[arg(long)]
    verbose: bool,
}

/// Time limit of `check datascale`.
const DATASCALE_LIMIT_S: &str = "120s";

/// The member that receives the commands, and the size of its cluster. The first member is the leader.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    pub member: usize,
    pub members: usize,
}

/// Every target has its own clusters, so that all see the same history.
const TARGETS: [Target; 4] = [
    Target { member: 0, members: 1 },
    Target { member: 0, members: 3 },
    Target { member: 1, members: 3 },
    Target { member: 2, members: 3 },
];

impl std::fmt::Display for Target {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self { members: 1, .. } => write!(f, "1 member"),
            Self { member: 0, members } => write!(f, "{members} members, leader"),
            Self { member, members } => write!(f, "{members} members, follower {member}"),
        }
    }
}

/// Number of equal and different results.
#[derive(Clone, Copy, Default, Debug)]
struct Count {
    passed: usize,
    failed: usize,
}

impl Count {
    fn add(&mut self, passed: bool) {
        *(if passed { &mut self.passed } else { &mut self.failed }) += 1;
    }
}

/// Runs all cases at every target; prints each difference and the totals.
pub fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    let etcdctl = programs::etcd_tools()?.join("etcdctl");
    let other = if options.self_check { Server::Etcd } else { Server::Quorate };
    // Built once, before both servers need it.
    other.binary()?;
    let mut total = Count::default();
    // The targets mostly wait for commands, so two of them run at a time.
    let try_out = |target| {
        compare(&etcdctl, target, other, options.verbose).map_err(|error| format!("{target}: {error}"))
    };
    let mut counts = Vec::new();
    for pair in TARGETS.chunks(2) {
        let (one, two) = in_parallel(|| try_out(pair[0]), || try_out(pair[1]))?;
        counts.extend([one, two]);
    }
    for (target, count) in TARGETS.into_iter().zip(counts) {
        println!("{target}: {} equal, {} different", count.passed, count.failed);
        total.passed += count.passed;
        total.failed += count.failed;
    }
    if !options.self_check {
        let differences = command_line::differences()?;
        differences.iter().for_each(|difference| println!("DIFFERS  command line: {difference}"));
        total.passed += command_line::count() - differences.len();
        total.failed += differences.len();
    }
    total.add(compare_datascale(&etcdctl, other)?);
    if options.check_perf {
        let cluster = Cluster::start(other, 1, &[])?;
        let status = Command::new(&etcdctl)
            .args(["--endpoints", &cluster.endpoints(), "check", "perf"])
            .stderr(Stdio::null())
            .status()?;
        total.add(status.success());
        println!("check perf: {status}");
    }
    println!(
        "etcdctl and JSON against {} and etcd: {} passed, {} failed",
        other.name(),
        total.passed,
        total.failed
    );
    Ok(total.failed == 0)
}

/// Runs all cases at one target, on both servers in parallel.
fn compare(etcdctl: &Path, target: Target, other: Server, verbose: bool) -> Result<Count, Box<dyn Error>> {
    let normaliser = Normaliser::new();
    let mut count = Count::default();
    let (etcd, other) = in_parallel(
        || Runner::start(etcdctl, Server::Etcd, target),
        || Runner::start(etcdctl, other, target),
    )?;
    let about_members = members::cases(target.members).map(|case| (case, true));
    for (case, about_members) in CASES.iter().map(|case| (case, false)).chain(about_members) {
        let (theirs, ours) = in_parallel(|| etcd.run(case), || other.run(case))?;
        let [theirs, ours] = [theirs, ours].map(|response| {
            let output = hide_lease_differences(&hide_raft_positions(
                &normaliser.apply(&response.output),
                target.members,
            ));
            CommandResult {
                output: if about_members { members::sort_members(&output) } else { output },
                ..response
            }
        });
        count.add(theirs == ours);
        if theirs != ours {
            println!("DIFFERS  {target}: {case}");
            for (server, response) in [(&etcd, &theirs), (&other, &ours)] {
                println!("  {} ({})\n{}", server.name(), response.exit, indent(&response.output));
            }
        } else if verbose {
            println!("equal    {target}: {case}\n{}", indent(&theirs.output));
        }
    }
    // The comparison above cannot detect different hashes, because it replaces them by placeholders.
    for server in [&etcd, &other] {
        let hashes = server.hashes()?;
        let agree = hashes.iter().all(|hash| *hash == hashes[0]);
        count.add(agree);
        if !agree {
            println!("DIFFERS  {target}: members of {} have different hashes: {hashes:?}", server.name());
        }
    }
    if other.name() != etcd.name() {
        let unsaved = other.unsaved()?;
        count.add(unsaved.is_none());
        unsaved.iter().for_each(|what| println!("DIFFERS  {target}: a saved snapshot is incomplete: {what}"));
    }
    Ok(count)
}

/// Runs `check datascale` against both servers in parallel. This command writes 10,000 keys and reads the
/// used memory from the server's metrics.
fn compare_datascale(etcdctl: &Path, other: Server) -> Result<bool, Box<dyn Error>> {
    let run = |server| {
        let cluster = Cluster::start(server, 1, &[]).map_err(|error| error.to_string())?;
        let mut command = Command::new("timeout");
        command
            .args(["--signal=KILL", DATASCALE_LIMIT_S])
            .arg(etcdctl)
            .args(["--endpoints", &cluster.endpoints()]);
        let ended =
            command.args(["check", "datascale", "--auto-compact"]).env_clear().stderr(Stdio::null()).output();
        let ended = ended.map_err(|error| error.to_string())?;
        Ok((ended.status.to_string(), Normaliser::new().apply(&String::from_utf8_lossy(&ended.stdout))))
    };
    let (theirs, ours) = in_parallel(|| run(Server::Etcd), || run(other))?;
    if theirs != ours {
        println!("DIFFERS  check datascale: etcd {theirs:?}, {} {ours:?}", other.name());
    }
    Ok(theirs == ours)
}

/// Runs both functions in parallel, each on its own thread.
fn in_parallel<T: Send>(
    one: impl FnOnce() -> Result<T, String> + Send,
    two: impl FnOnce() -> Result<T, String> + Send,
) -> Result<(T, T), Box<dyn Error>> {
    std::thread::scope(|scope| {
        let two = scope.spawn(two);
        let one = one();
        let two = two.join().map_err(|_| "a thread panicked")?;
        Ok((one?, two?))
    })
}

/// Hides the remaining TTL of leases, which depends on timing, and sorts their keys, which etcd returns in
/// random order.
fn hide_lease_differences(text: &str) -> String {
    let rules =
        [r#"("(?:TTL|ttl)":"?)\d+("?,"(?:grantedTTL|granted-ttl)")"#, r#"("TTL" : )\d+(\n"GrantedTTL")"#];
    let text = rules.iter().fold(text.to_owned(), |text, rule| {
        regex::Regex::new(rule)
            .expect("a rule is a valid pattern")
            .replace_all(&text, "$1<remaining>$2")
            .into_owned()
    });
    let lists = [(r"(attached keys\(\[)([^\]]*)(\])", ' '), (r#"("keys":\[)([^\]]*)(\])"#, ',')];
    lists.iter().fold(text, |text, (rule, separator)| {
        let sorted = |found: &regex::Captures<'_>| {
            let mut keys: Vec<&str> = found[2].split(*separator).collect();
            keys.sort_unstable();
            format!("{}{}{}", &found[1], keys.join(&separator.to_string()), &found[3])
        };
        regex::Regex::new(rule).expect("a rule is a valid pattern").replace_all(&text, sorted).into_owned()
    })
}

/// Hides Raft indexes, because etcd logs entries that Quorate does not (see docs/reference/differences.md),
/// and with several members also terms, because the number of elections is random.
fn hide_raft_positions(text: &str, members: usize) -> String {
    let index_rules = [
        r#"("(?:raftIndex|raftAppliedIndex)":"?)\d+"#,
        r#"("(?:RaftIndex|RaftAppliedIndex)" : )\d+"#,
        r"((?:true|false), (?:true|false), \d+, )\d+, \d+",
        r"(│ +(?:true|false) │ +(?:true|false) │ +\d+ │) +\d+ │ +\d+",
    ];
    let term_rules = [
        r#"("(?:raft_term|raftTerm)":"?)\d+"#,
        r#"("(?:RaftTerm)" : )\d+"#,
        r"((?:true|false), (?:true|false), )\d+",
        r"(│ +(?:true|false) │ +(?:true|false) │) +\d+",
    ];
    let rules = index_rules.iter().chain(if members > 1 { &term_rules[..] } else { &[] });
    rules.fold(text.to_owned(), |text, rule| {
        regex::Regex::new(rule)
            .expect("a rule is a valid pattern")
            .replace_all(&text, "$1<position>")
            .into_owned()
    })
}

fn indent(text: &str) -> String {
    text.lines().fold(String::new(), |mut out, line| {
        let _ = writeln!(out, "    {line}");
        out
    })
}

#[cfg(test)]
mod tests {
    use super::{hide_lease_differences, hide_raft_positions};

    #[test]
    fn only_remaining_ttls_and_the_order_of_keys_are_hidden() {
        for (raw, aside) in [
            (r#"{"TTL":"599","grantedTTL":"600"}"#, r#"{"TTL":"<remaining>","grantedTTL":"600"}"#),
            (r#"{"ttl":59,"granted-ttl":60}"#, r#"{"ttl":<remaining>,"granted-ttl":60}"#),
            ("\"TTL\" : 59\n\"GrantedTTL\" : 60", "\"TTL\" : <remaining>\n\"GrantedTTL\" : 60"),
            (r#"{"ID":"5","TTL":"600"}"#, r#"{"ID":"5","TTL":"600"}"#),
            ("attached keys([b a])", "attached keys([a b])"),
            (r#"{"keys":["Yg==","YQ=="]}"#, r#"{"keys":["YQ==","Yg=="]}"#),
        ] {
            assert_eq!(hide_lease_differences(raw), aside);
        }
    }

    #[test]
    fn indexes_are_always_hidden_and_terms_with_several_members() {
        for (raw, one, several) in [
            (
                r#"{"raft_term":2,"raftIndex":9}"#,
                r#"{"raft_term":2,"raftIndex":<position>}"#,
                r#"{"raft_term":<position>,"raftIndex":<position>}"#,
            ),
            (
                "\"RaftTerm\" : 2\n\"Revision\" : 3",
                "\"RaftTerm\" : 2\n\"Revision\" : 3",
                "\"RaftTerm\" : <position>\n\"Revision\" : 3",
            ),
            (
                "true, false, 2, 9, 9, ",
                "true, false, 2, <position>, ",
                "true, false, <position>, <position>, ",
            ),
            (
                "│ true │ false │ 2 │ 9 │ 9 │",
                "│ true │ false │ 2 │<position> │",
                "│ true │ false │<position> │<position> │",
            ),
        ] {
            assert_eq!(hide_raft_positions(raw, 1), one);
            assert_eq!(hide_raft_positions(raw, 3), several);
        }
    }
}
