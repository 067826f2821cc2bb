//! Converts the writes of locks and elections into requests of the checker.

use crate::recording::subjects::checker_keys;
use crate::recording::words;
use quorate_checker::history::{self, Order, Relation, Request, Target};
use quorate_core::command::{Command, Compare, CompareResult, CompareTarget, Op, SortOrder, SortTarget, Txn};

pub fn lock_write(command: &Command) -> Request {
    match command {
        Command::Txn(txn) => Request::Txn(checker_txn(txn)),
        Command::DeleteRange(delete) => checker_op(&Op::DeleteRange(delete.clone())),
        other => unreachable!("a lock call with a lease proposes {}", words::variant(other)),
    }
}

fn checker_txn(txn: &Txn) -> history::Txn {
    let ops = |ops: &[Op]| ops.iter().map(checker_op).collect();
    history::Txn {
        compare: txn.compare.iter().map(checker_compare).collect(),
        success: ops(&txn.success),
        failure: ops(&txn.failure),
    }
}

fn checker_compare(compare: &Compare) -> history::Compare {
    let (CompareResult::Equal, CompareTarget::Create(created)) = (compare.result, &compare.target) else {
        unreachable!(
            "no client compares {} with {}",
            words::variant(&compare.target),
            words::variant(compare.result)
        )
    };
    history::Compare {
        keys: checker_keys(&compare.range),
        relation: Relation::Equal,
        target: Target::Create(created.0),
    }
}

fn checker_op(op: &Op) -> Request {
    match op {
        Op::Range(range) => Request::Range(history::Range {
            keys: checker_keys(&range.range),
            limit: range.limit,
            order: match (range.sort_target, range.sort_order) {
                (SortTarget::Create, SortOrder::Ascend) => Order::CreatedFirst,
                (SortTarget::Create, SortOrder::Descend) => Order::CreatedLast,
                _ => Order::Key,
            },
            max_create_revision: range.max_create_revision.0,
            ..history::Range::default()
        }),
        Op::Put(put) => {
            let (key, value, lease) = (put.key.to_vec(), put.value.to_vec(), put.lease.0);
            Request::Put(history::Put { key, value, lease, ..history::Put::default() })
        }
        Op::DeleteRange(delete) => Request::DeleteRange(history::DeleteRange {
            keys: checker_keys(&delete.range),
            prev_kv: delete.prev_kv,
        }),
        Op::Txn(txn) => Request::Txn(checker_txn(txn)),
    }
}
