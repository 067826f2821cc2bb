//! Damages one stored file on each member of a minority, forces these members to lead, and checks the history
//! of the clients. Each case has a cluster of its own. `docs/testing/real-members.md` describes the steps.

mod ballast;
mod class;
mod kind;
mod outcome;
mod trial;

use crate::harness::{checks, process::Server, programs, verifier};
use clap::ValueEnum;
use class::Class;
use kind::Kind;
use outcome::Outcome;
use std::{
    collections::BTreeMap,
    error::Error,
    fmt, fs,
    path::{Path, PathBuf},
    sync::Mutex,
};
use trial::Trial;

const SMOKE: [Case; 3] = [
    Case { class: Class::KeptTable, kind: Kind::Foreign, moment: Moment::AtRest },
    Case { class: Class::NewestSegment, kind: Kind::Foreign, moment: Moment::AtRest },
    Case { class: Class::NewestSegment, kind: Kind::Flip, moment: Moment::Running },
];

#[derive(clap::Args, Debug)]
pub struct Options {
    /// Selects the damaged members, files and bytes of every case.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of members. The largest minority of them is damaged.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(3..=7))]
    members: u8,
    /// Damage only files of these classes.
    #[arg(long, value_delimiter = ',')]
    files: Vec<Class>,
    /// Cause only these kinds of damage.
    #[arg(long, value_delimiter = ',')]
    kinds: Vec<Kind>,
    /// Cause damage only at this moment.
    #[arg(long)]
    when: Option<Moment>,
    /// Number of cases that run in parallel.
    #[arg(long, default_value_t = 2)]
    jobs: usize,
    /// Write the history of each case to a file in this directory, and check it with sim/verify.py.
    #[arg(long, value_name = "DIRECTORY")]
    export: Option<PathBuf>,
    /// Short run: three cases with exported histories. sim/verify.py must reject a history with a lost write.
    #[arg(long, conflicts_with_all = ["files", "kinds", "when"])]
    smoke: bool,
    /// Roll back all files of the damaged members together. No member can detect this, so the run must fail.
    #[arg(long, conflicts_with_all = ["files", "kinds", "when", "smoke"])]
    whole_directory: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Case {
    class: Class,
    kind: Kind,
    moment: Moment,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum)]
enum Moment {
    AtRest,
    Running,
}

/// Runs all selected cases; prints each result, and a table of the outcomes.
pub fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    // Built once, before several threads need them.
    Server::Quorate.binary()?;
    programs::etcd_tools()?;
    let temporary = tempfile::tempdir()?;
    let export = options.export.as_deref().or(options.smoke.then_some(temporary.path()));
    export.map(fs::create_dir_all).transpose()?;
    let outcomes = Mutex::new(BTreeMap::new());
    let passed = checks::run("damage", options.jobs, cases(options).into_iter(), |case| {
        let result = Trial::run(case, options, export.map(|folder| case.history(folder)).as_deref());
        let found = result.as_ref().map_or_else(|_| vec![Outcome::Failed], |report| report.outcomes.clone());
        outcomes.lock().expect("no thread panics with the lock").insert(case, found);
        let Options { seed, members, whole_directory, .. } = *options;
        let name = if whole_directory { "--whole-directory".to_owned() } else { case.to_string() };
        [match result {
            Ok(report) => Ok(format!("{name}: {}", report.story)),
            Err(error) => Err(format!("--seed {seed} --members {members} {name}: {error}")),
        }]
    });
    print!("{}", outcome::table(&outcomes.into_inner()?));
    match export {
        Some(folder) if passed && options.smoke => verifier::rejects_lost_write(&SMOKE[1].history(folder)),
        _ => Ok(passed),
    }
}

fn cases(options: &Options) -> Vec<Case> {
    if options.smoke {
        return SMOKE.to_vec();
    }
    if options.whole_directory {
        return vec![Case { class: Class::NewestSegment, kind: Kind::RollBack, moment: Moment::AtRest }];
    }
    let mut cases = Vec::new();
    for &class in or_all(&options.files) {
        for &kind in or_all(&options.kinds) {
            cases.extend(or_all(options.when.as_slice()).iter().map(|&moment| Case { class, kind, moment }));
        }
    }
    cases
}

fn or_all<T: ValueEnum>(selected: &[T]) -> &[T] {
    if selected.is_empty() { T::value_variants() } else { selected }
}

/// The name of a value on the command line.
fn name(value: impl ValueEnum) -> String {
    value.to_possible_value().expect("no value is hidden").get_name().to_owned()
}

impl Case {
    /// Selects a random stream, so that a case draws the same numbers with and without the other cases.
    fn number(self) -> u64 {
        (self.class as u64) << 16 | (self.kind as u64) << 8 | self.moment as u64
    }

    fn file_name(self) -> String {
        format!("{}.{}.{}", name(self.class), name(self.kind), name(self.moment))
    }

    fn history(self, folder: &Path) -> PathBuf {
        folder.join(format!("{}.jsonl", self.file_name()))
    }
}

/// The options that select the case.
impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "--files {} --kinds {} --when {}", name(self.class), name(self.kind), name(self.moment))
    }
}
