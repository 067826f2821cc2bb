//! Tests checks of requests, and the cost of commands and reads.

use crate::machine::member::{Member, all, delete, get, key, member_with_keys, put, then};
use bytes::Bytes;
use quorate_core::command::{
    COMMAND_KEYS_MAX, Command, Compare, CompareResult, CompareTarget, DeleteRange, Op, Put, Range,
    RequestError, SortTarget, TXN_DEPTH_MAX, Txn, decode_command, encode_command, validate,
};
use quorate_core::kv::auth::Caller;
use quorate_core::machine::check_and_prepare;
use quorate_core::types::{Incarnation, KeyRange, LeaseId, MemberId, RequestId, Revision};

#[test]
fn small_commands_with_huge_effects_are_rejected_before_the_log() {
    let mut member = Member::new(10);
    member.apply(&Command::Put(put("a", &"x".repeat(1 << 20)))).unwrap();
    let check = |txn| {
        check_and_prepare(&member.machine.view(), MemberId(1), Caller::Anonymous, &Command::Txn(txn), 0, 99)
    };
    let keep = |count| Txn {
        success: vec![Op::Put(Put { ignore_value: true, ..put("a", "") }); count],
        ..Txn::default()
    };
    assert!(check(keep(2)).unwrap().growth_bytes > 2 << 20);
    let range = KeyRange { key: "a".into(), end: "".into() };
    let compare = Compare { range, result: CompareResult::NotEqual, target: CompareTarget::Value("".into()) };
    for txn in [keep(65), Txn { compare: vec![compare; 5_000], ..Txn::default() }] {
        assert!(matches!(check(txn), Err(RequestError::TooLarge(_))));
    }
}

#[test]
fn the_index_predicts_how_many_keys_a_command_visits() {
    let mut member = member_with_keys(300);
    member
        .apply(&Command::DeleteRange(DeleteRange {
            range: KeyRange { key: "k0000100".into(), end: "\0".into() },
            prev_kv: false,
        }))
        .unwrap();
    let view = member.machine.view();
    let some = |end: &'static str| KeyRange { key: "k".into(), end: Bytes::from_static(end.as_bytes()) };
    let read = |range: Range| view.cost(&Command::Txn(then(vec![Op::Range(range)])));
    let compare = |range| Compare { range, result: CompareResult::Equal, target: CompareTarget::Version(1) };
    assert_eq!(view.cost(&Command::Put(put("a", "1"))), 0);
    assert_eq!(view.cost(&Command::DeleteRange(delete("a"))), 1);
    assert_eq!(view.cost(&Command::DeleteRange(DeleteRange { range: all(), prev_kv: true })), 100);
    assert_eq!(read(Range { range: all(), ..Range::default() }), 100);
    assert_eq!(read(Range { range: all(), limit: 7, ..Range::default() }), 8);
    assert_eq!(
        read(Range { range: all(), limit: 7, min_mod_revision: Revision(2), ..Range::default() }),
        100
    );
    assert_eq!(read(Range { range: all(), count_only: true, ..Range::default() }), 1);
    assert_eq!(read(Range { range: some("k0000030"), ..Range::default() }), 30);
    assert_eq!(
        read(Range { range: all(), revision: Revision(2), count_only: true, ..Range::default() }),
        300,
        "includes keys that were deleted later"
    );
    let inner = Txn {
        compare: vec![compare(all())],
        success: vec![Op::Range(Range { range: some("k0000010"), ..Range::default() })],
        failure: vec![],
    };
    let delete_some = |end| Op::DeleteRange(DeleteRange { range: some(end), prev_kv: false });
    let txn = Txn {
        compare: vec![compare(key("a")), compare(all())],
        success: vec![delete_some("k0000020"), delete_some("k0000005")],
        failure: vec![Op::Txn(inner)],
    };
    assert_eq!(view.cost(&Command::Txn(txn)), 1 + 100 + 110, "the compares and the more expensive branch");
}

#[test]
fn a_txn_that_visits_too_many_keys_is_rejected() {
    let mut member = member_with_keys(100_000);
    let over_all = || {
        Op::Range(Range { range: all(), keys_only: true, sort_target: SortTarget::Mod, ..Range::default() })
    };
    let txn = |times: usize| Command::Txn(then((0..times).map(|_| over_all()).collect()));
    let most = 1 + usize::try_from(COMMAND_KEYS_MAX).unwrap() / 100_000;
    let view = member.machine.view();
    assert_eq!(view.check_cost(&txn(most)), Ok(()));
    assert_eq!(view.check_cost(&txn(most + 1)), Err(RequestError::TooManyKeys));
    assert_eq!(member.apply(&txn(most + 1)), Err(RequestError::TooManyKeys));
    let mut other = member_with_keys(100_000);
    let command = txn(most + 1);
    let writes = Op::Put(put("w", "1"));
    let Command::Txn(Txn { mut success, .. }) = command else { panic!() };
    success.push(writes);
    let command = Command::Txn(then(success));
    assert_eq!(member.apply(&command), Err(RequestError::TooManyKeys));
    other.apply(&txn(most + 1)).unwrap_err();
    other.apply_from(RequestId { member: MemberId(2), incarnation: Incarnation(1), sequence: 9 }, &command);
    let digests = [&member, &other].map(|member| member.machine.view().digest());
    assert_eq!(digests[0], digests[1], "a member without the client rejects the command, too");
    assert!(view.check_cost(&Command::DeleteRange(DeleteRange { range: all(), prev_kv: false })).is_ok());
}

#[test]
fn invalid_requests_are_rejected_before_proposing() {
    let txn = |ops: Vec<Op>| validate(&Command::Txn(then(ops)), 128);
    let a = || Op::Put(put("a", "1"));
    let span = |key: &'static str, end: &'static str| {
        Op::DeleteRange(DeleteRange { range: KeyRange { key: key.into(), end: end.into() }, prev_kv: false })
    };
    let nest = |success, failure| Op::Txn(Txn { success, failure, ..Txn::default() });
    assert_eq!(validate(&Command::Put(put("", "1")), 128), Err(RequestError::EmptyKey));
    assert_eq!(
        validate(&Command::Put(Put { ignore_value: true, ..put("a", "1") }), 128),
        Err(RequestError::ValueProvided)
    );
    assert_eq!(
        validate(&Command::Put(Put { ignore_lease: true, lease: LeaseId(1), ..put("a", "") }), 128),
        Err(RequestError::LeaseProvided)
    );
    assert_eq!(validate(&Command::DeleteRange(delete("")), 128), Err(RequestError::EmptyKey));
    assert_eq!(txn(vec![Op::Range(get(""))]), Err(RequestError::EmptyKey));
    assert_eq!(
        txn((0..129).map(|n| Op::Put(put(&n.to_string(), ""))).collect()),
        Err(RequestError::TooManyOps)
    );
    assert_eq!(txn((0..128).map(|n| Op::Put(put(&n.to_string(), ""))).collect()), Ok(()));
    assert_eq!(
        txn(vec![nest((0..128).map(|n| Op::Put(put(&n.to_string(), ""))).collect(), vec![])]),
        Err(RequestError::TooManyOps)
    );
    assert_eq!(txn(vec![a(), a()]), Err(RequestError::DuplicateKey));
    assert_eq!(txn(vec![a(), span("a", "")]), Err(RequestError::DuplicateKey));
    assert_eq!(txn(vec![span("A", "b"), a()]), Err(RequestError::DuplicateKey));
    assert_eq!(txn(vec![span("A", "a"), a(), span("b", "c"), span("b", "d")]), Ok(()));
    assert_eq!(txn(vec![span("a", "\0"), a()]), Ok(()), "an open end covers no other key here, as in etcd");
    assert_eq!(txn(vec![nest(vec![a()], vec![a()])]), Ok(()));
    assert_eq!(txn(vec![nest(vec![a()], vec![]), a()]), Err(RequestError::DuplicateKey));
    assert_eq!(txn(vec![nest(vec![a()], vec![]), nest(vec![], vec![a()])]), Err(RequestError::DuplicateKey));
    assert_eq!(txn(vec![nest(vec![span("a", "c")], vec![]), a()]), Err(RequestError::DuplicateKey));
    let untaken = Txn { failure: vec![a(), a()], ..Txn::default() };
    assert_eq!(validate(&Command::Txn(untaken), 128), Err(RequestError::DuplicateKey));
}

#[test]
fn a_txn_nested_a_thousand_levels_deep_is_rejected() {
    let nested = |depth| (1..depth).fold(Txn::default(), |txn, _| then(vec![Op::Txn(txn)]));
    for limit in [128, 1_000_000] {
        assert_eq!(validate(&Command::Txn(nested(1_000)), limit), Err(RequestError::TooManyOps));
    }
    assert_eq!(validate(&Command::Txn(nested(TXN_DEPTH_MAX)), 1_000_000), Ok(()));
    assert!(decode_command(&encode_command(&Command::Txn(nested(1_000)))).is_err());
}
