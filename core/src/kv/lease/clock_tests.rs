//! Tests the lease clock.

use super::*;
use crate::types::{Incarnation, MemberId};
use alloc::vec;

const TERM: Term = Term(4);
/// The first entry of the term.
const FIRST: LogIndex = LogIndex(5);

fn at(seconds: u64) -> Monotonic {
    Monotonic(Duration::from_secs(seconds))
}

fn caller(sequence: u64) -> ReadId {
    ReadId { member: MemberId(1), incarnation: Incarnation(1), sequence }
}

fn lease(ttl_s: i64, remaining_s: Option<i64>) -> Lease {
    Lease { ttl_s, granted: LogIndex(9), remaining_s }
}

fn limits() -> LeaseLimits {
    LeaseLimits {
        checkpoint_above: Duration::from_secs(100),
        checkpoint_interval: Duration::from_secs(50),
        ..LeaseLimits::default()
    }
}

/// The clock of a member that leads since second 0 and has loaded all leases.
fn leading(limits: LeaseLimits, leases: &[(i64, Lease)]) -> LeaseClock {
    let mut clock = LeaseClock::new(limits, leases.iter().map(|(id, lease)| (LeaseId(*id), *lease)));
    clock.begin(TERM, FIRST, at(0));
    clock.on_applied(FIRST);
    while clock.deadline() == Monotonic::default() {
        clock.load();
    }
    clock
}

/// The leases whose expiry is appended now.
fn expired(clock: &mut LeaseClock, now: Monotonic) -> Vec<i64> {
    let mut ids = vec![];
    while let Some(command) = clock.next_command(now) {
        let Command::LeaseExpire(LeaseExpire { lease, granted: LogIndex(9), term: TERM }) = command else {
            panic!("{command:?}")
        };
        ids.push(lease.0);
    }
    ids
}

/// The checkpoint that is appended now: the id and remaining seconds of each lease.
fn checkpointed(clock: &mut LeaseClock, now: Monotonic) -> Vec<(i64, Option<i64>)> {
    match clock.next_command(now) {
        Some(Command::LeaseCheckpoint(LeaseCheckpoint { term: TERM, leases })) => {
            leases.iter().map(|of| (of.lease.0, of.remaining_s)).collect()
        }
        None => vec![],
        other => panic!("{other:?}"),
    }
}

fn apply(clock: &mut LeaseClock, now: Monotonic, changes: Vec<LeaseChange>) -> Vec<Answered> {
    let mut replies = vec![];
    clock.on_changes(now, changes, &mut replies);
    replies
}

fn call(clock: &mut LeaseClock, now: Monotonic, sequence: u64, call: LeaseCall) -> Vec<Answered> {
    let mut replies = vec![];
    clock.call(now, caller(sequence), call, &mut replies);
    replies
}

fn keep_alive(clock: &mut LeaseClock, now: Monotonic, sequence: u64, id: i64) -> Vec<Answered> {
    call(clock, now, sequence, LeaseCall::KeepAlive(LeaseId(id)))
}

fn renewed(sequence: u64, ttl_s: i64) -> Vec<Answered> {
    vec![(caller(sequence), Some(LeaseTime { ttl_s, remaining_s: ttl_s }))]
}

#[test]
fn a_new_leader_expires_nothing_before_it_applied_its_first_entry() {
    let mut clock = LeaseClock::new(limits(), [(LeaseId(1), lease(5, None))]);
    clock.begin(TERM, FIRST, at(0));
    clock.on_applied(FIRST.previous());
    clock.load();
    assert_eq!((clock.deadline(), clock.next_command(at(60))), (Monotonic::NEVER, None));
    clock.on_applied(FIRST);
    clock.load();
    assert_eq!(expired(&mut clock, at(60)), [1]);
}

#[test]
fn a_new_leader_restarts_leases_at_their_ttl_or_checkpoint() {
    let mut clock = leading(limits(), &[(1, lease(5, None)), (2, lease(500, Some(7))), (3, lease(9, None))]);
    assert_eq!(clock.deadline(), at(5));
    assert_eq!(expired(&mut clock, at(4)), []);
    assert_eq!(expired(&mut clock, at(7)), [1, 2]);
    assert_eq!(clock.deadline(), at(9));
}

#[test]
fn the_arrival_of_a_keepalive_delays_the_expiry_and_a_query_does_not() {
    let mut clock = leading(limits(), &[(1, lease(5, None)), (2, lease(5, None))]);
    clock.on_arrival(at(4), LeaseCall::KeepAlive(LeaseId(1)));
    clock.on_arrival(at(4), LeaseCall::TimeToLive(LeaseId(2)));
    assert_eq!(expired(&mut clock, at(8)), [2]);
    assert_eq!(expired(&mut clock, at(9)), [1]);
}

#[test]
fn a_new_leader_loads_leases_in_slices() {
    let leases: Vec<_> = (i64::MIN..i64::MIN + 5).map(|id| (id, lease(5, None))).collect();
    let mut clock = LeaseClock::new(
        LeaseLimits { loaded_at_once: 2, ..limits() },
        leases.iter().map(|(id, lease)| (LeaseId(*id), *lease)),
    );
    clock.begin(TERM, FIRST, at(0));
    clock.on_applied(FIRST);
    for loaded in [2, 4, 5] {
        assert_eq!(clock.deadline(), Monotonic::default(), "more leases must be loaded");
        clock.load();
        assert_eq!(clock.tenure.as_ref().unwrap().timings.len(), loaded);
    }
    assert_eq!(clock.deadline(), at(5));
}

#[test]
fn the_remaining_ttl_is_below_the_granted_one() {
    let mut clock = leading(limits(), &[]);
    clock.on_changes(at(4), vec![LeaseChange::Is(LeaseId(1), lease(90, None))], &mut Vec::new());
    let left = call(&mut clock, at(4), 1, LeaseCall::TimeToLive(LeaseId(1)));
    assert_eq!(left, [(caller(1), Some(LeaseTime { ttl_s: 90, remaining_s: 89 }))]);
}

#[test]
fn a_keepalive_renews_the_full_ttl() {
    let mut clock = leading(limits(), &[(1, lease(5, None))]);
    assert_eq!(keep_alive(&mut clock, at(4), 1, 1), renewed(1, 5));
    assert_eq!((expired(&mut clock, at(5)), clock.deadline()), (vec![], at(9)));
    let left = call(&mut clock, at(6), 2, LeaseCall::TimeToLive(LeaseId(1)));
    assert_eq!(left, [(caller(2), Some(LeaseTime { ttl_s: 5, remaining_s: 3 }))]);
    assert_eq!(keep_alive(&mut clock, at(6), 3, 77), [(caller(3), None)]);
    assert_eq!(clock.counts, LeaseClockCounts { renewed: 1, expired: 0 });
}

#[test]
fn a_keepalive_waits_for_a_pending_expiry() {
    let mut clock = leading(limits(), &[(1, lease(5, None))]);
    assert_eq!(expired(&mut clock, at(5)), [1]);
    assert_eq!(keep_alive(&mut clock, at(5), 1, 1), []);
    assert_eq!(apply(&mut clock, at(6), vec![LeaseChange::Ended(LeaseId(1))]), [(caller(1), None)]);
}

#[test]
fn pending_expiries_are_limited() {
    let leases: Vec<_> = (1..=5).map(|id| (id, lease(5, None))).collect();
    let mut clock = leading(LeaseLimits { pending_expiries: 2, ..limits() }, &leases);
    assert_eq!(expired(&mut clock, at(5)), [1, 2]);
    assert_eq!(clock.deadline(), Monotonic::NEVER, "the other leases wait for pending expiries");
    apply(&mut clock, at(5), vec![LeaseChange::Ended(LeaseId(1))]);
    assert_eq!(expired(&mut clock, at(5)), [3]);
    apply(&mut clock, at(5), vec![LeaseChange::Ended(LeaseId(2)), LeaseChange::Ended(LeaseId(3))]);
    assert_eq!(expired(&mut clock, at(5)), [4, 5]);
    assert_eq!(clock.counts, LeaseClockCounts { renewed: 0, expired: 3 });
}

#[test]
fn renewed_leases_move_in_slices_and_hide_no_expiry() {
    let leases: Vec<_> = (1..=100).map(|id| (id, lease(5, None))).collect();
    let mut clock = leading(LeaseLimits { loaded_at_once: 9, ..limits() }, &leases);
    (1..100).for_each(|id| assert_eq!(keep_alive(&mut clock, at(4), 1, id), renewed(1, 5)));
    let mut steps = vec![];
    while clock.deadline() <= at(5) {
        steps.push(expired(&mut clock, at(5)));
    }
    assert_eq!((steps.len(), steps.concat(), clock.deadline()), (10, vec![100], at(9)));
}

#[test]
fn a_rejected_expiry_is_retried_after_a_pause() {
    let mut clock = leading(limits(), &[(1, lease(5, None)), (2, lease(6, None))]);
    assert_eq!(expired(&mut clock, at(5)), [1]);
    apply(&mut clock, at(5), vec![LeaseChange::Is(LeaseId(1), lease(5, None))]);
    assert_eq!((clock.deadline(), expired(&mut clock, at(9))), (at(10), vec![]));
    assert_eq!(keep_alive(&mut clock, at(9), 1, 1), renewed(1, 5), "the lease still exists");
    assert_eq!(expired(&mut clock, at(10)), [2]);
}

#[test]
fn only_long_leases_are_checkpointed() {
    let leases = [(1, lease(100, None)), (2, lease(101, None)), (3, lease(500, None)), (4, lease(600, None))];
    let mut clock = leading(LeaseLimits { checkpoint_leases: 2, ..limits() }, &leases);
    assert_eq!(clock.deadline(), at(50));
    assert_eq!(checkpointed(&mut clock, at(50)), [(2, Some(51)), (3, Some(450))]);
    assert_eq!(checkpointed(&mut clock, at(50)), [], "a checkpoint is pending");
    let is = |id, ttl_s, left| LeaseChange::Is(LeaseId(id), lease(ttl_s, Some(left)));
    apply(&mut clock, at(51), vec![is(2, 101, 51), is(3, 500, 450)]);
    let late = at(51) + Duration::from_millis(1);
    assert_eq!(checkpointed(&mut clock, late), [(4, Some(549))], "the remaining time is rounded up");
    apply(&mut clock, at(52), vec![is(4, 600, 550)]);
    assert_eq!(clock.deadline(), at(100));
}

#[test]
fn a_checkpoint_is_cleared_before_its_lease_is_renewed() {
    let mut clock = leading(limits(), &[(1, lease(500, Some(7)))]);
    assert_eq!(keep_alive(&mut clock, at(1), 1, 1), []);
    assert_eq!(keep_alive(&mut clock, at(1), 2, 1), []);
    assert_eq!(clock.deadline(), Monotonic::default());
    assert_eq!(checkpointed(&mut clock, at(1)), [(1, None)]);
    assert_eq!(expired(&mut clock, at(8)), [], "a lease with a pending renewal must not expire");
    let replies = apply(&mut clock, at(8), vec![LeaseChange::Is(LeaseId(1), lease(500, None))]);
    assert_eq!(replies, [renewed(1, 500), renewed(2, 500)].concat());
    assert_eq!(keep_alive(&mut clock, at(9), 3, 1), renewed(3, 500), "the checkpoint is cleared already");
}

#[test]
fn waiting_keepalives_are_returned_when_the_leader_steps_down() {
    let mut clock = leading(limits(), &[(1, lease(5, None))]);
    expired(&mut clock, at(5));
    keep_alive(&mut clock, at(5), 1, 1);
    assert_eq!(clock.end(), [caller(1)]);
    assert_eq!((clock.deadline(), clock.next_command(at(60))), (Monotonic::NEVER, None));
}

#[test]
fn a_reused_lease_id_starts_with_its_own_ttl() {
    let mut clock = leading(limits(), &[(1, lease(5, None))]);
    apply(
        &mut clock,
        at(4),
        vec![LeaseChange::Ended(LeaseId(1)), LeaseChange::Is(LeaseId(1), lease(8, None))],
    );
    assert_eq!(clock.counts.expired, 0, "a revoked lease is not counted");
    assert_eq!(expired(&mut clock, at(11)), []);
    assert_eq!(expired(&mut clock, at(12)), [1]);
}

#[test]
fn a_lease_granted_before_the_first_entry_is_applied_starts_at_its_grant() {
    let mut clock = LeaseClock::new(limits(), []);
    clock.begin(TERM, FIRST, at(0));
    // The grant is applied together with that entry, and reported before it.
    apply(&mut clock, at(3), vec![LeaseChange::Is(LeaseId(1), lease(5, None))]);
    clock.on_applied(FIRST);
    clock.load();
    assert_eq!(expired(&mut clock, at(7)), []);
    assert_eq!(expired(&mut clock, at(8)), [1]);
}

#[test]
fn a_lease_applied_late_starts_at_its_last_checkpoint() {
    let mut clock = LeaseClock::new(limits(), []);
    clock.begin(TERM, FIRST, at(0));
    let of_before =
        |remaining_s| LeaseChange::Is(LeaseId(1), Lease { granted: LogIndex(3), ..lease(200, remaining_s) });
    apply(&mut clock, at(1), vec![of_before(None), of_before(Some(50))]);
    apply(&mut clock, at(2), vec![of_before(Some(4))]);
    clock.on_applied(FIRST);
    while clock.deadline() == Monotonic::default() {
        clock.load();
    }
    assert_eq!(clock.deadline(), at(4));
}
