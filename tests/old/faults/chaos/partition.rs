//! Partitions the network between members silently: connections stay open, but no packet arrives.

use super::{MEMBERS, Options};
use crate::harness::{
    load::{self, LoadOptions},
    network::Network,
    process::{Cluster, Server},
    run::{Run, WHOLE_LOG, wait_out},
};
use futures::future::join_all;
use std::{
    error::Error,
    path::PathBuf,
    time::{Duration, Instant},
};

/// Default of `--election-timeout`.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum recovery time after a partition, in election timeouts.
const RECOVERY_ELECTIONS: u32 = 10;
/// Time limit for the first write after a partition. The limit is long, to measure late recoveries instead of
/// only reporting them.
const MEASURED_LIMIT: Duration = Duration::from_secs(300);
/// A light load: the test measures the network, and the complete history must remain small enough to check.
const LOAD: LoadOptions =
    LoadOptions { writers: 4, readers: 2, watchers: 1, pause: Duration::from_millis(20), value_bytes: 0 };
/// Client numbers of the measuring clients start here; the clients of the load have lower numbers.
const FIRST_CLIENT: u32 = 1_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Partition {
    Leader,
    Follower,
    All,
}

impl Partition {
    const ALL: [Self; 3] = [Self::Leader, Self::Follower, Self::All];

    fn name(self) -> &'static str {
        match self {
            Self::Leader => "partition of the leader",
            Self::Follower => "partition of a follower",
            Self::All => "partition between all members",
        }
    }

    /// Pairs of members that cannot communicate.
    fn pairs(self, leader: usize) -> Vec<(usize, usize)> {
        let all = (0..MEMBERS).flat_map(|one| (one + 1..MEMBERS).map(move |other| (one, other)));
        let alone = match self {
            Self::Leader => Some(leader),
            Self::Follower => Some((leader + 1) % MEMBERS),
            Self::All => None,
        };
        all.filter(|(one, other)| alone.is_none_or(|alone| *one == alone || *other == alone)).collect()
    }
}

/// Effects of one partition.
#[derive(Clone, Copy, Debug)]
struct Effects {
    partition: Partition,
    length: Duration,
    /// Time from the end of the partition to the first write, and to the first write through the last member.
    first: Duration,
    last: Duration,
    /// Longest time without an acknowledged write, from the start of the partition to `last`.
    gap: Duration,
}

impl Effects {
    /// The gap, minus the length of the partition if it separates all members from each other. No write can
    /// be acknowledged during such a partition.
    fn avoidable_gap(&self) -> Duration {
        if self.partition == Partition::All { self.gap.saturating_sub(self.length) } else { self.gap }
    }

    fn is_in_time(&self) -> bool {
        self.last.max(self.avoidable_gap()) <= RECOVERY_ELECTIONS * ELECTION_TIMEOUT
    }
}

/// Partitions and heals the network, prints the effects, and checks the history.
pub(super) fn run(server: Server, options: &Options) -> Result<bool, Box<dyn Error>> {
    let plan: Vec<(u64, Partition)> = if options.smoke {
        vec![(5, Partition::Leader)]
    } else {
        let seconds = options.partition_seconds.iter().filter(|seconds| **seconds > 0);
        seconds.flat_map(|seconds| Partition::ALL.map(|partition| (*seconds, partition))).collect()
    };
    if plan.is_empty() {
        return Ok(true);
    }
    // Declared first, so that the members are dropped before their network.
    let network = Network::new(MEMBERS)?;
    let run = Run::start(Cluster::start_at(server, network.sites(), &WHOLE_LOG)?, LOAD)?;
    let mut all_effects = Vec::new();
    for (number, &(seconds, partition)) in plan.iter().enumerate() {
        run.wait_writes(partition.name())?;
        let effects = apply(&run, &network, partition, Duration::from_secs(seconds))?;
        eprintln!("{:>3}/{}  {}", number + 1, plan.len(), describe(&effects));
        all_effects.push(effects);
    }
    let export = options.export.as_ref().map(|file| {
        let mut name = file.clone().into_os_string();
        name.push(".partitions");
        PathBuf::from(name)
    });
    let clean = run.finish(export.as_deref())?;
    for effects in &all_effects {
        let verdict = if effects.is_in_time() { "" } else { "FAILED: " };
        println!("{verdict}{}", describe(effects));
    }
    Ok(clean && all_effects.iter().all(Effects::is_in_time))
}

fn describe(effects: &Effects) -> String {
    format!(
        "{} for {} s: first write {:.2} s after healing, first write through the last member after {:.2} s; \
         longest time without an acknowledged write {:.2} s",
        effects.partition.name(),
        effects.length.as_secs(),
        effects.first.as_secs_f64(),
        effects.last.as_secs_f64(),
        effects.gap.as_secs_f64()
    )
}

fn apply(
    run: &Run,
    network: &Network,
    partition: Partition,
    length: Duration,
) -> Result<Effects, Box<dyn Error>> {
    let host = |member: usize| run.cluster.members[member].peer.split(':').next().expect("a host and a port");
    let pairs = partition.pairs(run.cluster.leader(&run.runtime)?);
    run.recorder.measure_gap();
    run.recorder.fault(partition.name());
    let start = Instant::now();
    pairs.iter().try_for_each(|&(one, other)| network.cut(host(one), host(other)))?;
    wait_out(start, length);
    pairs.iter().try_for_each(|&(one, other)| network.heal(host(one), host(other)))?;
    run.recorder.fault("healed");
    let first_writes = (FIRST_CLIENT..)
        .zip(&run.cluster.members)
        .map(|(client, member)| load::first_write(&run.recorder, client, &member.client, 0, MEASURED_LIMIT));
    let times = run.runtime.block_on(join_all(first_writes));
    let times = times.into_iter().collect::<Option<Vec<_>>>();
    let times = times.ok_or_else(|| {
        format!("no write through a member within {MEASURED_LIMIT:?} after {}", partition.name())
    })?;
    let (first, last) = (times.iter().min(), times.iter().max());
    let (first, last) = (*first.expect("there are members"), *last.expect("there are members"));
    Ok(Effects { partition, length, first, last, gap: run.recorder.longest_gap() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_separate_the_selected_members() {
        assert_eq!(Partition::Leader.pairs(1), [(0, 1), (1, 2)]);
        assert_eq!(Partition::Follower.pairs(1), [(0, 2), (1, 2)]);
        assert_eq!(Partition::All.pairs(1), [(0, 1), (0, 2), (1, 2)]);
    }

    #[test]
    fn only_partitions_without_a_majority_excuse_their_length() {
        let seconds = Duration::from_secs;
        let effects = |partition, gap| Effects {
            partition,
            length: seconds(60),
            first: seconds(1),
            last: seconds(2),
            gap: seconds(gap),
        };
        assert!(effects(Partition::All, 65).is_in_time() && !effects(Partition::All, 71).is_in_time());
        assert!(effects(Partition::Leader, 3).is_in_time() && !effects(Partition::Leader, 11).is_in_time());
        assert!(!Effects { last: seconds(11), ..effects(Partition::Leader, 3) }.is_in_time());
    }
}
