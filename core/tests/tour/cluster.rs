//! The clusters of the tour: three idle members, of which the first is the leader.

use quorate_core::cluster::feature_level::FeatureLevel;
use quorate_core::machine::MachineLimits;
use quorate_core::watch::HubLimits;
use quorate_testkit::Setup;
use quorate_testkit::cluster::{Cluster, Delays};
use std::time::Duration;

pub const MEMBERS: [u64; 3] = [1, 2, 3];
pub const ELECTION_TIMEOUT: Duration = Duration::from_millis(100);
const DELAYS: Delays = Delays {
    message: Duration::from_millis(1),
    fsync: Duration::from_millis(3),
    store: Duration::from_millis(1),
};

pub fn three_members() -> Cluster {
    start(Setup::of_voters(3))
}

pub fn three_members_with(machine: MachineLimits, hub: HubLimits) -> Cluster {
    start(Setup { machine, hub, ..Setup::of_voters(3) })
}

/// The members keep as little of their log as possible.
pub fn three_members_with_short_log() -> Cluster {
    let mut setup = Setup::of_voters(3);
    setup.limits.retained_entries = 0;
    setup.limits.absent_after = ELECTION_TIMEOUT;
    setup.member.sync.entries = 1;
    start(setup)
}

fn start(mut setup: Setup) -> Cluster {
    setup.election_timeout = ELECTION_TIMEOUT;
    // Members of the first level announce nothing, which keeps the traces short.
    setup.machine.feature_level = FeatureLevel::FIRST;
    // Without batching delays, each event is reported at once.
    setup.member.batch.persist_delay = Duration::ZERO;
    setup.member.batch.report_delay = Duration::ZERO;
    let mut cluster = Cluster::new(setup, DELAYS);
    for id in MEMBERS {
        cluster.start(id);
    }
    cluster.settle();
    cluster.elect(1);
    cluster.show_only(&MEMBERS);
    cluster
}
