//! The command line.

use crate::{clients::Workload, fault::Fault};
use clap::{ValueEnum, value_parser};
use std::{fs::File, path::PathBuf, time::Duration};

const OWN: &str = "Members that this program starts";
const RUNNING: &str = "A cluster that runs already";

/// Check a cluster of Quorate or etcd under faults, in the style of Jepsen
///
/// Starts three members, runs clients under faults, checks their history, and writes a report. With --endpoints,
/// the clients use your cluster instead, and you bring the faults.
#[derive(clap::Parser, Debug)]
#[command(name = "chaos", version, args_conflicts_with_subcommands = true)]
#[command(after_help = "Exit code: 0 valid, 1 violation, 2 bad input or set-up, 3 undecided.")]
pub struct Options {
    #[command(subcommand)]
    pub command: Option<Command>,
    /// Draw the faults and the requests with this seed. Their timing still differs from run to run
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub seed: u64,
    /// Run for this time, and then until each kind of fault was injected once
    #[arg(long, value_name = "N", default_value_t = 60, value_parser = value_parser!(u64).range(1..=86_400))]
    pub seconds: u64,
    /// Send at most N requests per second [default: 400, or 100 with --endpoints]
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(10..))]
    pub rate: Option<u32>,
    /// Run only these clients [default: all, but v2 only if the cluster serves it]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    pub workloads: Vec<Workload>,
    /// The election timeout of the members. All time limits follow from it
    #[arg(long = "election-timeout", value_name = "MS", default_value_t = 1_000)]
    #[arg(value_parser = value_parser!(u64).range(500..=5_000))]
    pub election_timeout_ms: u64,
    /// Write the report, the history and the logs of members to this folder [default: target/chaos/SEED]
    #[arg(long, value_name = "FOLDER")]
    pub output: Option<PathBuf>,

    /// Start this program, which must take the flags of etcd [default: build Quorate; in a release, `quorate`]
    #[arg(long, value_name = "PATH", help_heading = OWN)]
    pub server: Option<PathBuf>,
    /// Inject only these faults [default: all; without root, all but those of disks]
    #[arg(long, value_name = "NAMES", value_delimiter = ',', help_heading = OWN)]
    faults: Vec<Fault>,
    /// Use TLS for clients and peers, and a login
    #[arg(long, help_heading = OWN)]
    pub secure: bool,
    /// Your own program, which runs under the faults; or further flags for the members; or FLAGS -- COMMAND
    #[arg(last = true, value_name = "COMMAND|FLAG", help_heading = OWN)]
    rest: Vec<String>,

    /// Check the cluster at these client URLs. It gets no faults and no compactions
    #[arg(long, value_name = "URLS", value_delimiter = ',', help_heading = RUNNING)]
    #[arg(conflicts_with_all = ["server", "faults", "secure", "rest"])]
    pub endpoints: Vec<String>,
    /// Write only keys that begin with this prefix and a random number. They are deleted at the end
    #[arg(long, default_value = "/chaos-", requires = "endpoints", help_heading = RUNNING)]
    pub prefix: String,
    /// Verify the certificates of the members with this bundle of authorities
    #[arg(long, value_name = "FILE", env = "ETCDCTL_CACERT", help_heading = RUNNING)]
    pub cacert: Option<PathBuf>,
    /// Present this client certificate
    #[arg(long, value_name = "FILE", env = "ETCDCTL_CERT", requires = "key", help_heading = RUNNING)]
    pub cert: Option<PathBuf>,
    /// The private key of the client certificate
    #[arg(long, value_name = "FILE", env = "ETCDCTL_KEY", requires = "cert", help_heading = RUNNING)]
    pub key: Option<PathBuf>,
    /// Accept any certificate of a member
    #[arg(long, env = "ETCDCTL_INSECURE_SKIP_TLS_VERIFY", help_heading = RUNNING)]
    pub insecure_skip_tls_verify: bool,
    /// Log in as this user, which needs the permission to read and write the prefix
    #[arg(long, value_name = "NAME[:PASSWORD]", env = "ETCDCTL_USER", hide_env_values = true, help_heading = RUNNING)]
    pub user: Option<String>,
    /// The password of the user
    #[arg(long, env = "ETCDCTL_PASSWORD", hide_env_values = true, requires = "user", help_heading = RUNNING)]
    pub password: Option<String>,
}

#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// Check saved histories: those of this program, and Jepsen's histories of registers as EDN or as log lines
    Check(Check),
}

#[derive(clap::Args, Debug)]
pub struct Check {
    /// Each file gets its own verdict. The exit code is the first of 2, 1, 3 and 0 that a file has
    #[arg(required = true, value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Write a report to this HTML file
    #[arg(long, value_name = "PAGE")]
    pub report: Option<PathBuf>,
    /// Give up a search for an order after this number of steps. A step needs up to 300 bytes
    #[arg(long, value_name = "STEPS", default_value_t = quorate_checker::BUDGET)]
    pub budget: u64,
    /// The meaning of a :cas that ends with :fail in a history of Jepsen
    #[arg(long, value_enum, default_value_t)]
    pub reading: crate::jepsen::Reading,
}

impl Options {
    pub fn duration(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }

    /// The flags for the members, and the command of the user.
    pub fn flags_and_command(&self) -> (&[String], &[String]) {
        if !self.rest.first().is_some_and(|first| first.starts_with('-')) {
            return (&[], &self.rest);
        }
        let end = self.rest.iter().position(|word| word == "--").unwrap_or(self.rest.len());
        (&self.rest[..end], self.rest.get(end + 1..).unwrap_or_default())
    }

    pub fn faults(&self) -> Vec<Fault> {
        // Root in a container usually has no loop devices.
        let can_mount = nix::unistd::geteuid().is_root() && File::open("/dev/loop-control").is_ok();
        let all = Fault::value_variants().iter().copied();
        let possible = all.filter(|fault| !fault.needs_disks() || can_mount);
        if self.faults.is_empty() { possible.collect() } else { self.faults.clone() }
    }

    /// Whether the default faults lack those that need root.
    pub fn omits_disks(&self) -> bool {
        self.faults.is_empty() && !self.faults().into_iter().any(Fault::needs_disks)
    }

    pub fn rate(&self) -> u32 {
        self.rate.unwrap_or(if self.endpoints.is_empty() { 400 } else { 100 })
    }

    /// The setting for the report. It has no password.
    pub fn describe(&self) -> String {
        let server = self.server.as_ref().map_or_else(|| "Quorate".into(), |path| path.display().to_string());
        let secure = if self.secure { " with TLS and a login" } else { "" };
        let cluster = match self.endpoints.as_slice() {
            [] => format!("Three members of {server}{secure}"),
            endpoints => format!("The cluster at {}", endpoints.join(", ")),
        };
        format!("{cluster}, seed {}, at most {} requests per second", self.seed, self.rate())
    }
}

/// The name of a value on the command line.
pub fn name(value: impl ValueEnum) -> String {
    value.to_possible_value().expect("no value is hidden").get_name().to_owned()
}
