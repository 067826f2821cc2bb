//! A bit has flipped in a member's memory. The next comparison of digests shows that the member differs from
//! a quorum, so it stops serving requests and replaces its state with the leader's, but keeps its log.

use crate::tour::cluster::{MEMBERS, three_members_with};
use quorate_core::command::{Alarm, AlarmKind, Range, RequestError};
use quorate_core::machine::{MachineLimits, MemoryRot};
use quorate_core::types::{KeyRange, MemberId, Revision};
use quorate_core::watch::HubLimits;
use quorate_testkit::cluster::Cluster;
use std::time::Duration;

fn cluster() -> Cluster {
    with(MachineLimits::default())
}

/// The members compare their digests after each entry.
fn with(limits: MachineLimits) -> Cluster {
    let mut cluster = three_members_with(MachineLimits { digest_entries: 1, ..limits }, HubLimits::default());
    cluster.put(1, "lamp", "on");
    cluster.settle();
    cluster.put(1, "door", "shut");
    cluster.settle();
    cluster
}

fn hashes(cluster: &Cluster) -> Vec<(u128, Result<u32, RequestError>)> {
    let of = |id| cluster.view(id);
    MEMBERS.map(|id| (of(id).digest(), of(id).hash_kv(Revision(0)).map(|hash| hash.hash))).to_vec()
}

fn assert_alike(cluster: &Cluster) {
    let hashes = hashes(cluster);
    assert!(hashes[0].1.is_ok() && hashes.iter().all(|hash| *hash == hashes[0]), "{hashes:x?}");
}

#[test]
fn a_diverged_state_is_replaced() {
    let mut cluster = cluster();
    cluster.show_only(&[3]);
    cluster.rot(3, "lamp", MemoryRot::Index);
    cluster.put(1, "lamp", "off");
    cluster.settle();
    for part in ["a quorum has another state: log", "installed snapshot through"] {
        assert!(cluster.trace().contains(part), "{part:?} is missing in:\n{}", cluster.trace());
    }
    assert_alike(&cluster);
    cluster.put(3, "lamp", "on");
    cluster.settle();
    assert_alike(&cluster);
    assert_eq!(cluster.view(3).revision(), Revision(5));
}

#[test]
fn scrubbing_detects_a_changed_value() {
    let mut cluster = cluster();
    cluster.rot(2, "door", MemoryRot::Value);
    cluster.put(1, "lamp", "off");
    cluster.settle();
    let before = hashes(&cluster);
    assert!(
        before[0].0 == before[1].0 && before[0].1 != before[1].1,
        "only the scrubbed hash may differ: {before:x?}"
    );
    cluster.wake_states(Duration::from_secs(3_700));
    assert_alike(&cluster);
    assert!(cluster.trace().contains("a quorum has another state: keys"), "{}", cluster.trace());
}

#[test]
fn scrubbing_detects_a_changed_index_although_the_row_is_in_memory() {
    let mut cluster = cluster();
    cluster.rot(2, "door", MemoryRot::Index);
    cluster.put(1, "lamp", "off");
    cluster.settle();
    cluster.wake_states(Duration::from_secs(3_700));
    assert!(cluster.trace().contains("a quorum has another state: keys"), "{}", cluster.trace());
    assert_alike(&cluster);
}

#[test]
fn a_single_failed_read_replaces_no_state() {
    let mut cluster = with(MachineLimits { cached_bytes: 0, ..MachineLimits::default() });
    cluster.store(2).fail_read(1);
    cluster.wake_states(Duration::from_secs(3_700));
    assert!(cluster.trace().contains("cannot read the stored state"), "{}", cluster.trace());
    assert!(!cluster.trace().contains("a quorum has another state"), "{}", cluster.trace());
    assert_alike(&cluster);
}

#[test]
fn a_diverged_leader_transfers_leadership() {
    let mut cluster = cluster();
    cluster.rot(1, "lamp", MemoryRot::Index);
    cluster.put(2, "lamp", "off");
    cluster.settle();
    let get = Range { range: KeyRange { key: "lamp".into(), end: "".into() }, ..Range::default() };
    assert_eq!(cluster.view(1).range(&get), Err(RequestError::Diverged), "{}", cluster.trace());
    cluster.wake_states(Duration::from_secs(2));
    assert_alike(&cluster);
    assert!(cluster.trace().contains("became leader@3"), "{}", cluster.trace());
}

#[test]
fn without_an_agreeing_quorum_the_alarm_corrupt_is_raised() {
    let mut cluster = cluster();
    cluster.rot(2, "lamp", MemoryRot::Index);
    cluster.rot(3, "door", MemoryRot::Index);
    for key in ["lamp", "door", "lamp"] {
        cluster.put(1, key, "off");
    }
    cluster.settle();
    // The member that diverged first receives neither of the remaining states.
    for id in [1, 3] {
        assert_eq!(
            cluster.view(id).alarms(),
            [Alarm { member: MemberId(0), kind: AlarmKind::Corrupt }],
            "{}",
            cluster.trace()
        );
    }
    let revision = cluster.view(1).revision();
    cluster.put(1, "lamp", "on");
    cluster.settle();
    assert_eq!(cluster.view(1).revision(), revision);
}
