//! Tests the admission of peers for every combination of inputs, and how connections affect later decisions.

use super::*;
use crate::cluster::lineage::{Fork, KeptLog};
use crate::command::Member;
use crate::consensus::Configuration;
use crate::types::{LogIndex, Revision, Term};
use alloc::{format, string::ToString, vec};

const SILENCE: Duration = Duration::from_secs(1);
const START: Monotonic = Monotonic(Duration::from_secs(9));

fn admission() -> Admission {
    Admission::new(ClusterId(1), MemberId(1), SILENCE)
}

fn peer(incarnation: u64, process: u64) -> PeerIdentity {
    PeerIdentity {
        cluster: ClusterId(1),
        member: MemberId(2),
        release: "0".into(),
        incarnation: Incarnation(incarnation),
        process,
        fresh: false,
        ..PeerIdentity::default()
    }
}

fn entry(index: u64) -> LogId {
    LogId { term: Term(2), index: LogIndex(index) }
}

fn dismissed(dismissal: Dismissal) -> Result<(), AdmissionError> {
    Err(AdmissionError::Dismissed(MemberId(2), dismissal))
}

fn roster(started: bool) -> Roster {
    let started = started.then_some(MemberId(2)).into_iter().collect();
    Roster { announced: Announced { started, ..Announced::default() }, ..Roster::default() }
}

/// States the rules again, one by one, and compares them with the table for every combination of facts.
#[test]
fn decision_table_follows_the_rules() {
    use {Cluster as C, Earlier as E, Verdict as V};
    let flags = [false, true];
    for cluster in [C::Ours, C::Other, C::OtherAtOurAddress, C::Twin, C::Original, C::Recovered(entry(1))] {
        for earlier in [E::None, E::Same, E::Answers, E::Before, E::After] {
            for (is_removed, has_own_id) in flags.into_iter().flat_map(|one| flags.map(|other| (one, other)))
            {
                for bits in 0..4 {
                    let [has_started, is_fresh] = [1, 2].map(|bit| bits & bit != 0);
                    let facts = Facts { cluster, is_removed, has_own_id, has_started, is_fresh, earlier };
                    let verdict = facts.verdict();
                    let is_member = cluster == C::Ours && !is_removed && !has_own_id;
                    let has_lost_its_data = is_fresh && (has_started || earlier == E::After);
                    let continues = earlier == E::Same && !has_lost_its_data;
                    let succeeds = matches!(earlier, E::None | E::Before) && !has_lost_its_data;
                    assert_eq!(verdict == V::Accepted, is_member && (continues || succeeds), "{facts:?}");
                    // Only verdicts that waiting cannot change may end the process.
                    assert_eq!(verdict == V::Founder, cluster == C::OtherAtOurAddress, "{facts:?}");
                    assert_eq!(verdict == V::Removed, cluster == C::Ours && is_removed, "{facts:?}");
                    let is_left_behind = cluster == C::Recovered(entry(1));
                    assert_eq!(verdict == V::LeftBehind(entry(1)), is_left_behind, "{facts:?}");
                    assert_eq!(verdict == V::Wiped, is_member && has_lost_its_data, "{facts:?}");
                }
            }
        }
    }
}

#[test]
fn clone_is_rejected_while_the_first_process_answers() {
    let mut admission = admission();
    let check =
        |admission: &Admission, peer: &PeerIdentity, now| admission.check(peer, &[], &roster(true), now);
    admission.opened(&peer(3, 10), Channel::Control, START);
    assert_eq!(check(&admission, &peer(4, 11), START), dismissed(Dismissal::Cloned));
    assert_eq!(check(&admission, &peer(2, 12), START), Err(AdmissionError::Displaced(MemberId(2))));
    assert_eq!(check(&admission, &peer(3, 10), START), Ok(()));
    assert_eq!(check(&admission, &peer(4, 11), START + SILENCE), Ok(()));
    admission.heard(&peer(3, 10), None, START + SILENCE);
    assert_eq!(check(&admission, &peer(4, 11), START + SILENCE), dismissed(Dismissal::Cloned));
    admission.closed(&peer(3, 10), Channel::Control);
    assert_eq!(check(&admission, &peer(4, 11), START + SILENCE), Ok(()));
}

#[test]
fn only_a_process_that_took_part_outdates_earlier_incarnations() {
    use crate::consensus::RaftMessage::{PreVote, Vote};
    let mut admission = admission();
    for (process, message) in
        [(peer(3, 10), Vote { granted: true }), (peer(5, 12), PreVote { end: LogId::default() })]
    {
        admission.opened(&process, Channel::Control, START);
        admission.heard(&process, Some(&Message::Raft(message)), START);
        admission.closed(&process, Channel::Control);
    }
    assert_eq!(admission.check(&peer(4, 11), &[], &roster(true), START), Ok(()));
    for incarnation in [2, 3] {
        assert_eq!(
            admission.check(&peer(incarnation, 11), &[], &roster(true), START),
            dismissed(Dismissal::OldIncarnation)
        );
    }
}

#[test]
fn only_a_restored_cluster_with_a_leader_at_the_old_addresses_ends_an_old_disk() {
    let member = Member {
        id: MemberId(2),
        name: "b".into(),
        peer_urls: alloc::vec!["b".into()],
        client_urls: Vec::new(),
        is_learner: false,
    };
    let mut old = Roster { members: alloc::vec![member], ..roster(true) };
    old.lineage.id = Some(LineageId(1));
    let ends = |parent: Option<u64>, has_leader, url: &str| {
        let restored = Some(Fork { parent: parent.map(LineageId), revision: Default::default(), log: None });
        let caller = PeerIdentity { lineage: Some(LineageId(2)), restored, has_leader, ..peer(1, 1) };
        old.dismissal_by(MemberId(1), &caller, &[url.into()]) == Some(Dismissal::BeforeRestore(MemberId(2)))
    };
    assert_eq!([ends(Some(1), true, "b"), ends(None, true, "b")], [true; 2]);
    assert_eq!(
        [ends(Some(7), true, "b"), ends(Some(1), false, "b"), ends(Some(1), true, "drill")],
        [false; 3]
    );
}

#[test]
fn wiped_member_gets_instructions() {
    let wiped = PeerIdentity { fresh: true, ..peer(1, 11) };
    assert_eq!(admission().check(&wiped, &[], &roster(false), START), Ok(()));
    let rejection = admission().check(&wiped, &[], &roster(true), START).unwrap_err();
    let text = rejection.to_string();
    assert!(
        rejection.is_final() && text.contains("member remove 2") && text.contains("member add"),
        "{text}"
    );
}

#[test]
fn only_a_proven_successor_leaves_a_member_behind() {
    let parent = Some(LineageId(5));
    let old = PeerIdentity { cluster: ClusterId(2), lineage: parent, ..peer(9, 11) };
    let check = |parent, log| {
        let mut roster = Roster { removed: [MemberId(2)].into(), ..Roster::default() };
        roster.lineage.forks.push(Fork { parent, revision: Revision(1), log });
        admission().check(&old, &[], &roster, START)
    };
    let kept = Some(KeptLog { cluster: old.cluster, end: entry(7) });
    assert_eq!(check(parent, kept), dismissed(Dismissal::LeftBehind(entry(7))));
    for unproven in [check(parent, None), check(Some(LineageId(6)), kept)] {
        assert!(matches!(unproven, Err(AdmissionError::OtherCluster { .. })), "{unproven:?}");
    }
}

#[test]
fn a_cluster_with_equal_flags_is_superseded_only_by_a_living_one_that_has_grown() {
    for (has_leader, has_only_founders) in [(true, true), (true, false), (false, true)] {
        let mut roster = Roster { has_only_founders, ..Roster::default() };
        roster.announced.started.insert(MemberId(1));
        roster.lineage.id = Some(LineageId(1));
        let twin = PeerIdentity { lineage: Some(LineageId(2)), has_leader, ..peer(1, 1) };
        let error = if has_leader && has_only_founders {
            AdmissionError::Superseded
        } else {
            AdmissionError::OtherLineage
        };
        assert_eq!(admission().check(&twin, &[], &roster, START), Err(error(MemberId(2), MemberId(1))));
        assert!(roster.excludes(&twin));
    }
}

#[test]
fn only_an_empty_cluster_yields_to_data_at_the_address_of_an_absent_founder() {
    let member = |id: u64| Member {
        id: MemberId(id),
        name: String::new(),
        peer_urls: vec![id.to_string()],
        client_urls: Vec::new(),
        is_learner: false,
    };
    let mut empty = Roster { began_empty: true, has_only_founders: true, ..roster(false) };
    empty.members = vec![member(1), member(2)];
    empty.lineage.id = Some(LineageId(1));
    let yields = |roster: &Roster, lineage, url: &str| {
        let caller = PeerIdentity { lineage: Some(LineageId(lineage)), ..peer(1, 1) };
        roster.dismissal_by(MemberId(1), &caller, &[url.into()]).is_some()
    };
    assert_eq!(
        [yields(&empty, 2, "2"), yields(&empty, 1, "2"), yields(&empty, 2, "9")],
        [true, false, false]
    );
    let restored = Roster { began_empty: false, ..empty.clone() };
    let grown = Roster { has_only_founders: false, ..empty.clone() };
    let complete = Roster { announced: roster(true).announced, ..empty };
    assert!([restored, grown, complete].iter().all(|real| !yields(real, 2, "2")));
}

#[test]
fn a_process_of_an_earlier_restore_does_not_outdate_its_successor() {
    let mut admission = admission();
    admission.opened(&PeerIdentity { lineage: Some(LineageId(5)), ..peer(9, 10) }, Channel::Control, START);
    assert_eq!(admission.check(&peer(1, 11), &[], &Roster::default(), START), Ok(()));
}

#[test]
fn imported_data_stays_apart_from_a_cluster_that_began_empty() {
    let check = |began_empty| {
        let mut roster = Roster { began_empty, ..Roster::default() };
        roster.lineage.id = Some(LineageId(1));
        admission().check(&PeerIdentity { is_imported: true, ..peer(1, 1) }, &[], &roster, START)
    };
    assert_eq!(
        [false, true].map(check),
        [Ok(()), Err(AdmissionError::OtherLineage(MemberId(2), MemberId(1)))]
    );
}

#[test]
fn an_old_disk_does_not_remove_a_member_that_was_restored_with_its_old_id() {
    let mut roster = Roster { removed: [MemberId(2)].into(), ..Roster::default() };
    roster.lineage.id = Some(LineageId(1));
    let verdict = admission().check(&PeerIdentity { is_imported: true, ..peer(1, 1) }, &[], &roster, START);
    assert_eq!(verdict, Err(AdmissionError::OtherLineage(MemberId(2), MemberId(1))));
}

#[test]
fn founder_of_another_cluster_learns_which_flag_is_wrong() {
    let member = Member {
        id: MemberId(6),
        name: String::new(),
        peer_urls: vec!["http://a:1".into()],
        client_urls: Vec::new(),
        is_learner: false,
    };
    let mut roster = Roster { members: vec![member], ..Roster::default() };
    let founder = PeerIdentity { cluster: ClusterId(2), fresh: true, ..peer(1, 1) };
    let check = |roster: &Roster, peer: &PeerIdentity, url: &str| {
        admission().check(peer, &[url.into()], roster, START).unwrap_err()
    };
    let text = check(&roster, &founder, "http://a:1").to_string();
    assert!(text.contains("--initial-cluster-state=existing") && text.contains("member 6"), "{text}");
    let other =
        AdmissionError::OtherCluster { member: MemberId(2), ours: ClusterId(1), theirs: ClusterId(2) };
    assert_eq!(check(&roster, &founder, "http://b:1"), other);
    assert_eq!(
        check(&roster, &PeerIdentity { fresh: false, ..founder.clone() }, "http://a:1"),
        other,
        "it has data of its own"
    );
    roster.announced.started.insert(MemberId(6));
    assert_eq!(
        check(&roster, &founder, "http://a:1"),
        other,
        "this may be left over from an earlier cluster"
    );
}

#[test]
fn connections_per_member_are_limited() {
    let mut admission = admission();
    for _ in 0..MEMBER_CONNECTIONS_MAX {
        admission.check(&peer(3, 10), &[], &roster(true), START).unwrap();
        admission.opened(&peer(3, 10), Channel::Control, START);
    }
    let rejection = Err(AdmissionError::TooManyConnections(MemberId(2)));
    assert_eq!(admission.check(&peer(3, 10), &[], &roster(true), START), rejection);
    admission.closed(&peer(3, 10), Channel::Control);
    admission.check(&peer(3, 10), &[], &roster(true), START).unwrap();
}

#[test]
fn remembered_members_are_limited() {
    let mut admission = admission();
    let member = |number: u64| PeerIdentity { member: MemberId(number), process: number, ..peer(1, 1) };
    for number in 0..MEMBERS_SEEN_MAX as u64 {
        admission.check(&member(100 + number), &[], &roster(false), START).unwrap();
        admission.opened(&member(100 + number), Channel::Control, START);
    }
    assert_eq!(admission.check(&member(99), &[], &roster(false), START), Err(AdmissionError::TooManyMembers));
    admission.closed(&member(100), Channel::Control);
    admission.check(&member(99), &[], &roster(false), START).unwrap();
    admission.opened(&member(99), Channel::Control, START);
    assert_eq!(admission.seen.len(), MEMBERS_SEEN_MAX);
}

#[test]
fn member_is_gone_with_its_last_control_connection() {
    let mut admission = admission();
    for channel in [Channel::Control, Channel::Bulk, Channel::Control] {
        admission.opened(&peer(3, 10), channel, START);
    }
    assert!(!admission.closed(&peer(3, 10), Channel::Control), "another one carries on");
    assert!(!admission.closed(&peer(3, 10), Channel::Bulk), "bulk does not count");
    assert!(admission.closed(&peer(3, 10), Channel::Control));
    admission.opened(&peer(4, 11), Channel::Control, START);
    assert!(!admission.closed(&peer(3, 10), Channel::Control), "a later process speaks for the member");
}

#[test]
fn new_voter_that_a_quorum_needs_gets_its_place_without_one() {
    let member = |id: u64| {
        let name = if id < 10 { "old".into() } else { String::new() };
        Member {
            id: MemberId(id),
            name,
            peer_urls: Vec::new(),
            client_urls: Vec::new(),
            is_learner: id >= 20,
        }
    };
    for (members, waits) in [
        (&[1, 10][..], true),
        (&[1, 2, 10], false),
        (&[1, 20], false),
        (&[1, 2, 10, 11], true),
        (&[1], false),
    ] {
        let roster = Roster { members: members.iter().map(|id| member(*id)).collect(), ..Roster::default() };
        assert_eq!(roster.needs_no_quorum(true), waits, "{members:?}");
        assert_eq!(roster.needs_no_quorum(false), members.len() > 1, "{members:?}");
    }
}

#[test]
fn logged_addition_lets_the_new_member_join() {
    let member = |id: u64| Member {
        id: MemberId(id),
        name: format!("m{id}"),
        peer_urls: vec![format!("http://{id}")],
        client_urls: Vec::new(),
        is_learner: false,
    };
    let applied = Roster { members: vec![member(1), member(2)], ..Roster::default() };
    assert_eq!(applied.as_logged(&Configuration::default()).members, applied.members, "the log is not open");
    let fewer = Configuration {
        peer_urls: [(MemberId(1), vec!["http://1".into()])].into(),
        ..Configuration::default()
    };
    assert_eq!(applied.as_logged(&fewer).members, applied.members, "a removal may still be taken back");
    let logged = Configuration {
        voters: [1, 3].map(MemberId).into(),
        outgoing: [1, 2].map(MemberId).into(),
        peer_urls: [1, 2, 3].map(|id| (MemberId(id), vec![format!("http://{id}")])).into(),
        ..Configuration::default()
    };
    let newest = applied.as_logged(&logged);
    let started: Vec<_> =
        newest.members.iter().map(|member| (member.id.0, newest.has_started(member.id))).collect();
    assert_eq!((started, newest.has_newcomers()), (vec![(1, true), (2, true), (3, false)], true));
    let joint = Roster { members: vec![member(1), member(3)], ..Roster::default() };
    assert_eq!(joint.as_logged(&logged).members.len(), 3, "the joint configuration is applied");
}
