//! The decisions of applicants, sponsors and learners.

use super::*;
use crate::types::{Monotonic, SegmentId};
use alloc::vec;

const PLAN: Plan = Plan { cluster: ClusterId(7), restores: false };
const OWN: MemberId = MemberId(9);
const EMPTY: JoinReply = JoinReply::Applying(MemberId(8), Some(PLAN));

fn urls(host: u64) -> Vec<String> {
    vec![format!("http://n{host}")]
}

fn at(seconds: u64) -> Monotonic {
    Monotonic::default() + Duration::from_secs(seconds)
}

fn member(id: u64, name: &str, is_learner: bool) -> Member {
    Member { id: MemberId(id), name: name.into(), peer_urls: urls(id), client_urls: Vec::new(), is_learner }
}

#[test]
fn a_new_cluster_needs_the_consent_of_every_member() {
    for (plan, third, founds) in [
        (Some(PLAN), EMPTY, true),
        (Some(PLAN), JoinReply::Founded(PLAN), true),
        (Some(PLAN), JoinReply::Founded(Plan { restores: true, ..PLAN }), false),
        (Some(PLAN), JoinReply::Wait("connection refused".into()), false),
        (Some(PLAN), JoinReply::Applying(MemberId(2), None), false),
        (None, EMPTY, false),
    ] {
        let mut applicant = Applicant::new(OWN, vec![urls(1), urls(2)], plan, Duration::from_secs(1), at(0));
        let round = [(urls(1), EMPTY), (urls(2), third)];
        assert_eq!(applicant.decide(&round, at(2)) == Decision::Found, founds, "{round:?}");
    }
}

#[test]
fn a_member_outside_the_flags_prevents_a_new_cluster() {
    let mut applicant = Applicant::new(OWN, Vec::new(), Some(PLAN), Duration::from_secs(1), at(0));
    assert_ne!(applicant.decide(&[], at(1)), Decision::Found);
    applicant.on_hello(urls(1));
    assert_ne!(applicant.decide(&[], at(2)), Decision::Found);
    assert_eq!(applicant.reply(at(2)), JoinReply::Applying(OWN, None));
    assert_eq!(applicant.decide(&[(urls(1), EMPTY)], at(2)), Decision::Found);
    (0..100).for_each(|host| applicant.on_hello(urls(host)));
    assert_eq!(applicant.contacts().len(), 16);
}

#[test]
fn a_sponsor_replaces_only_the_member_at_the_same_address() {
    let roster = Roster { members: vec![member(1, "a", false), member(2, "", true)], ..Roster::default() };
    let ask = |id, name: &str, host, occupant| {
        let application = Application {
            member: MemberId(id),
            name: name.into(),
            peer_urls: urls(host),
            ..Application::default()
        };
        sponsor(&application, Some(MemberId(occupant)), PLAN.cluster, &roster)
    };
    let join = |host, replaced| MembershipChange::Join { member: OWN, peer_urls: urls(host), replaced };
    assert_eq!(ask(9, "a", 1, 9), Ok(join(1, Some(MemberId(1)))));
    assert_eq!(ask(9, "c", 3, 9), Ok(join(3, None)));
    assert_eq!(ask(1, "a", 1, 1), Err(JoinReply::Spent));
    assert!(matches!(ask(2, "b", 2, 2), Err(JoinReply::Accepted(_))));
    assert!(matches!(ask(9, "a", 1, 8), Err(JoinReply::Wait(_))));
    assert!(matches!(ask(9, "a", 3, 9), Err(JoinReply::Wait(_))));
    assert!(matches!(ask(9, "x", 1, 9), Err(JoinReply::Wait(_))), "an address is no identity");
}

#[test]
fn an_application_must_name_the_cluster() {
    let roster = Roster { members: vec![member(1, "a", false), member(2, "b", false)], ..Roster::default() };
    let listing = |name| Application {
        name: "a".into(),
        peer_urls: urls(1),
        listed: [seat(name, &urls(2)[0])].into(),
        ..Application::default()
    };
    let check = |application: Application| application.check("", PLAN.cluster, &roster);
    assert_eq!(check(listing("b")), Ok(()));
    assert_eq!(check(Application { planned: PLAN.cluster, ..listing("y") }), Ok(()));
    assert!(matches!(check(listing("y")), Err(JoinReply::Foreign(_))));
    assert!(matches!(
        check(Application { token: "other".into(), ..listing("b") }),
        Err(JoinReply::Foreign(_))
    ));
    assert!(matches!(
        check(Application { lineage: Some(LineageId(1)), ..listing("b") }),
        Err(JoinReply::Wait(_))
    ));
}

#[test]
fn a_second_voter_waits_for_the_third() {
    let members = [member(1, "a", false), member(9, "b", true), member(3, "c", true)];
    for (present, listed, is_due) in [(2, 2, true), (2, 3, false), (3, 3, true), (3, 5, true)] {
        assert_eq!(graduation(OWN, &members[..present], listed).is_some(), is_due);
    }
}

#[test]
fn data_that_may_be_intact_is_not_replaced() {
    let segment = SegmentId(1);
    assert!(is_beyond_repair(StartError::LogDamaged, Some(&WalDamage::Missing { segment })));
    assert!(!is_beyond_repair(StartError::LogDamaged, Some(&WalDamage::Locked { segment })));
    assert!(!is_beyond_repair(StartError::LogUnreadable, None));
}

#[test]
fn imported_data_is_no_consent_to_an_empty_cluster() {
    assert!(PLAN.is_open(BOOTSTRAP_TERM, false));
    assert!(!PLAN.is_open(BOOTSTRAP_TERM.next(), true));
    assert!(Plan { restores: true, ..PLAN }.is_open(BOOTSTRAP_TERM.next(), true));
}

/// The seconds of an hour at which a new id is accepted, if these hosts lose their disks in turn.
fn accepted_at(hosts: u64, leads: bool) -> Vec<u64> {
    let members = Vec::from_iter((0..hosts).map(|host| member(host, "", false)));
    let mut replacements = Replacements::default();
    Vec::from_iter((0..3_600_u64).filter(|&second| {
        let member = MemberId(second);
        let peer_urls = urls(second % hosts);
        let join = MembershipChange::Join { member, peer_urls: peer_urls.clone(), replaced: Some(OWN) };
        let application = Application { member, name: String::new(), peer_urls, ..Application::default() };
        let mut passes =
            |decision| replacements.limit(&application, decision, &members, leads, at(second)).is_ok();
        let accepted = JoinReply::Accepted(Roster::default().describe(PLAN.cluster));
        // An applicant that asks twice counts once.
        passes(Ok(join)) && !passes(Err(accepted.clone())) && !passes(Err(accepted))
    }))
}

#[test]
fn a_disk_that_is_always_empty_is_replaced_ever_more_slowly() {
    assert_eq!(accepted_at(1, true), [0, 1, 2, 12, 32, 72, 152, 312, 632, 1_272, 2_172, 3_072]);
    assert_eq!(accepted_at(2, true).len(), 24);
    assert!(accepted_at(1, false).is_empty());
}
