//! Tests the first entries of a cluster that one survivor continues alone.

use quorate_core::cluster::feature_level::{FeatureLevel, LevelAnnouncement};
use quorate_core::cluster::lineage::NewLineage;
use quorate_core::cluster::survivors::continue_alone;
use quorate_core::command::{Command, encode_command};
use quorate_core::consensus::{Configuration, Entry, Payload};
use quorate_core::machine::{Machine, MachineEffect, MachineInput, MachineLimits, MachineSettings};
use quorate_core::types::{ClusterId, Incarnation, LogId, MemberId, RequestId, Revision, Term};
use quorate_core::wal::{Identity, Planner, Record, Recovered, WalSettings, bootstrap_entries};
use quorate_testkit::MemoryStore;

const BUMP: i64 = 1_000;

/// The log of the first of three members, and its empty state.
fn survivor() -> (Recovered, Machine<MemoryStore>) {
    let urls = |id: u64| (MemberId(id), vec![format!("http://n{id}:2380")]);
    let identity = Identity { cluster: ClusterId(7), member: MemberId(1) };
    let entries = bootstrap_entries(&[1, 2, 3].map(urls)).0;
    let log = Planner::bootstrap(identity, entries, WalSettings::default(), [1; 32]);
    let limits = MachineLimits { feature_level: FeatureLevel(1), ..MachineLimits::default() };
    let settings = MachineSettings { member: MemberId(1), incarnation: log.incarnation, limits };
    (log, Machine::open(settings, MemoryStore::default()).expect("an empty store"))
}

fn append(log: &mut Recovered, command: &Command) {
    let request = RequestId { member: MemberId(1), incarnation: Incarnation(1), sequence: 1 };
    append_payload(log, Payload::Command { request, command: encode_command(command) });
}

fn append_payload(log: &mut Recovered, payload: Payload) {
    let entry = Entry { id: LogId { term: Term(2), index: log.planner.end().index.next() }, payload };
    log.planner.append(&Record::HardState { term: Term(2), vote: None });
    log.planner.append(&Record::Entry(entry.clone()));
    log.term = Term(2);
    log.entries = [&log.entries[..], &[entry]].concat();
}

fn apply(log: &Recovered, state: &mut Machine<MemoryStore>) {
    let mut out = Vec::new();
    state.step(MachineInput::Apply(log.entries.clone().into()), &mut out);
    state.flush(&mut out);
    let fatal = out.iter().find(|effect| matches!(effect, MachineEffect::Fatal(_)));
    assert!(fatal.is_none(), "{fatal:?}");
}

#[test]
fn all_others_count_as_removed_even_if_there_was_no_leader() {
    let (mut log, mut state) = survivor();
    assert_eq!(continue_alone(&mut log, &state, None, BUMP, NewLineage::default()), Ok(true));
    assert_ne!(log.identity.cluster, ClusterId(7));
    apply(&log, &mut state);
    let view = state.view();
    assert_eq!(view.configuration().members(), [MemberId(1)]);
    assert_eq!(*view.removed(), [MemberId(2), MemberId(3)].into());
    assert_eq!((view.revision(), view.compact_revision()), (Revision(1 + BUMP), Revision(1 + BUMP)));
    assert!(view.v2_index() > BUMP.unsigned_abs(), "the index of v2 jumps, although the log had no chain");
    assert_eq!(
        continue_alone(&mut log, &state, None, 0, NewLineage::default()),
        Ok(false),
        "it is alone already"
    );
}

/// The quorum was lost while the others removed this member.
#[test]
fn survivors_are_members_again_after_their_removal() {
    let (mut log, mut state) = survivor();
    let others = [MemberId(2), MemberId(3)];
    let peer_urls = others.map(|id| (id, vec![format!("http://n{}:2380", id.0)])).into();
    let configuration = Configuration { voters: others.into(), peer_urls, ..Configuration::default() };
    append_payload(&mut log, Payload::Configuration { request: None, configuration });
    apply(&log, &mut state);
    assert_eq!(*state.view().removed(), [MemberId(1)].into());
    let applied = log.entries.len();
    assert_eq!(continue_alone(&mut log, &state, None, 0, NewLineage::default()), Ok(true));
    log.entries = log.entries.split_off(applied);
    apply(&log, &mut state);
    assert_eq!(*state.view().removed(), others.into());
    assert_eq!(state.view().configuration().peer_urls[&MemberId(1)], ["http://n1:2380"]);
}

/// The member was upgraded and has returned to the earlier release. Then the others were lost.
#[test]
fn earlier_release_can_continue_alone_after_an_unfinished_upgrade() {
    let (mut log, mut state) = survivor();
    append(
        &mut log,
        &Command::AnnounceLevel(LevelAnnouncement {
            member: MemberId(1),
            newest: FeatureLevel(2),
            is_first_start: false,
        }),
    );
    assert_eq!(continue_alone(&mut log, &state, None, 0, NewLineage::default()), Ok(true));
    apply(&log, &mut state);
    assert_eq!(state.view().feature_levels().cluster(), FeatureLevel(1));
}

#[test]
fn request_ids_of_a_second_recovery_are_new() {
    let (mut log, state) = survivor();
    for peer_url in ["http://a:2380", "http://b:2380"] {
        assert_eq!(
            continue_alone(&mut log, &state, Some(vec![peer_url.into()]), BUMP, NewLineage::default()),
            Ok(true)
        );
    }
    let mut requests: Vec<RequestId> =
        log.entries.iter().filter_map(|entry| entry.payload.request()).collect();
    let count = requests.len();
    requests.sort_unstable();
    requests.dedup();
    assert_eq!(requests.len(), count);
}
