//! Tests the ranges of a write that are too long to evaluate while other writes wait.

use crate::machine::member::{Member, delete, put};
use quorate_core::command::{Command, Compact, Op, OpReply, Range, SortOrder, SortTarget, Txn};
use quorate_core::kv::mvcc::{Meter, at_once};
use quorate_core::types::{KeyRange, Revision};

#[test]
fn a_long_sort_in_a_write_is_deferred_and_sees_its_place() {
    let mut member = Member::new(10);
    let value = "v".repeat(1 << 20);
    for key in ["a", "b", "c"] {
        member.apply(&Command::Put(put(key, &value))).unwrap();
    }
    let range = KeyRange { key: "a".into(), end: "z".into() };
    let sort_target = SortTarget::Value;
    let sort_order = SortOrder::Descend;
    let top = Op::Range(Range { range, limit: 2, sort_target, sort_order, ..Range::default() });
    let success = vec![top.clone(), Op::Put(put("d", "w")), top.clone(), Op::DeleteRange(delete("a")), top];
    let reply = member.apply(&Command::Txn(Txn { success, ..Txn::default() })).unwrap();
    let mut reply = OpReply::try_from(reply).unwrap();
    assert_eq!(reply.deferred().len(), 3);

    member.apply(&Command::Put(put("b", "x"))).unwrap();
    member.apply(&Command::Compact(Compact { revision: Revision(6), physical: false })).unwrap();
    member.compact_all();
    let view = member.machine.view();
    let reply = at_once(view.resume(reply, Meter::new(1_000, 0))).unwrap();
    let Ok(OpReply::Txn(reply)) = view.complete(reply) else { panic!("the txn is unreadable") };
    for (at, keys, count) in [(0, ["a", "b"], 3), (2, ["d", "a"], 4), (4, ["d", "b"], 3)] {
        let OpReply::Range(range) = &reply.responses[at] else { panic!("op {at} is no range") };
        assert_eq!(Vec::from_iter(range.kvs.iter().map(|kv| kv.key())), keys);
        assert_eq!((range.count, range.more), (count, true));
    }
}
