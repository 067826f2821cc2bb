//! Values that do not fit into a reply are read later, and the client still gets all of them.

use crate::properties::parts::{all_keys, apply, key_range, machine, put, states, writes};
use proptest::{collection::vec, prelude::*};
use quorate_core::command::{Command, DeleteRange, Op, OpReply, Range, Reply, SortOrder, SortTarget, Txn};
use quorate_core::kv::mvcc::{EncodedKeyValue, Meter, at_once};
use quorate_core::types::Revision;

/// Together, these values are more than a member reads while it applies an entry.
const LARGE_VALUES: usize = 40;
const LARGE_VALUE_BYTES: usize = 110 << 10;

/// The size in a protobuf message, in which a short field has one byte each for its tag and its length.
fn encoded_bytes(kvs: &[EncodedKeyValue]) -> u64 {
    kvs.iter().map(|kv| 2 + kv.0.len() as u64).sum()
}

proptest! {
    #[test]
    fn chunks_keep_their_limit_and_add_up_to_the_range(
        writes in writes(),
        range in key_range(),
        limit in 0..5_i64,
        sort_target in prop::sample::select(&[SortTarget::Key, SortTarget::Mod]),
        reply_bytes in 0..50_u64,
        chunk_bytes in 0..40_u64,
    ) {
        let range = Range { range, limit, sort_target, ..Range::default() };
        for state in states(&writes) {
            let expected = state.range(&range).unwrap().kvs;
            let reply = at_once(state.read(&Op::Range(range.clone()), Meter::new(u64::MAX, reply_bytes)));
            let Ok(OpReply::Range(mut reply)) = reply else { panic!("the range ends with {reply:?}") };
            prop_assert!(encoded_bytes(&reply.kvs) <= reply_bytes);
            while let Some(unread) = reply.unread.as_mut().filter(|unread| unread.bytes() > 0) {
                prop_assert_eq!(unread.bytes(), encoded_bytes(&expected[reply.kvs.len()..]));
                let chunk = at_once(state.read_chunk(unread, chunk_bytes, &mut Meter::unlimited())).unwrap();
                let (_, before_last) = chunk.split_last().expect("a chunk has a key");
                prop_assert!(encoded_bytes(before_last) <= chunk_bytes);
                reply.kvs.extend(chunk);
            }
            prop_assert_eq!(reply.kvs, expected);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(4))]

    #[test]
    fn a_txn_sorts_and_deletes_megabytes(fillers in vec(0..30_u8, LARGE_VALUES), limit in 1..LARGE_VALUES) {
        let mut machine = machine();
        for (number, filler) in (0..).zip(fillers) {
            apply(&mut machine, &put(number, vec![filler; LARGE_VALUE_BYTES])).unwrap();
        }
        let before = machine.view();
        let mut range = Range { range: all_keys(), ..Range::default() };
        let mut kvs = before.range(&range).unwrap().kvs;
        range.limit = limit as i64;
        range.sort_order = SortOrder::Ascend;
        range.sort_target = SortTarget::Value;
        let delete = DeleteRange { range: all_keys(), prev_kv: false };
        let txn = Txn { success: vec![Op::Range(range), Op::DeleteRange(delete)], ..Txn::default() };
        let Ok(Reply::Txn(mut reply)) = apply(&mut machine, &Command::Txn(txn)) else { panic!("no reply") };
        let after = machine.view();

        let mut exported = Vec::new();
        after.export_newest(Revision(1), |_, _, kv| exported.push(kv.to_vec())).unwrap();
        prop_assert!(kvs.iter().map(|kv| &kv.0).eq(&exported[..LARGE_VALUES]), "a backup has other values");

        let events = after.events(before.revision(), usize::MAX, usize::MAX).unwrap();
        let previous = after.before(&Vec::from_iter(&events), usize::MAX, usize::MAX).unwrap();
        let previous = Vec::from_iter(previous.into_iter().flatten());
        prop_assert!(previous == kvs, "a watcher gets other previous values");

        kvs.sort_by_key(|kv| kv.value()[0]);
        let Ok(OpReply::Range(sorted)) = after.complete(reply.responses.remove(0)) else { panic!("no range") };
        prop_assert!(sorted.more);
        prop_assert!(sorted.kvs == kvs[..limit], "the client does not get the smallest values");
    }
}
