//! Group commit: the writes that have queued up during a sync share the next one.

use crate::storage::WalOp;
use crate::types::WriteNumber;
use alloc::vec::Vec;

/// Maximum number of writes in a batch. The log half hands over no more than this, so on a slow disk a write waits
/// only for the running sync and its own.
const WRITES_PER_BATCH: usize = 128;
/// Adjacent writes are merged up to this size, below which a copy is cheaper than a system call.
const JOINED_BYTES: usize = 16 << 10;

/// The next work of a WAL writer. It executes the operations in order, and stops for good at the first error: after a
/// failed sync, the kernel may have discarded data that was written before.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Batch {
    /// This write and all before it are durable after the last operation.
    pub newest: WriteNumber,
    /// The operations of all writes, without the syncs that a later one covers.
    pub ops: Vec<WalOp>,
}

impl Batch {
    /// Takes the oldest writes of a queue, and leaves the others in it. `None` if the queue is empty.
    pub fn take(queue: impl Iterator<Item = (WriteNumber, Vec<WalOp>)>) -> Option<Self> {
        let mut writes = queue.take(WRITES_PER_BATCH);
        let (mut newest, mut ops) = writes.next()?;
        for (number, more) in writes {
            newest = number;
            ops.extend(more);
        }
        Some(Self { newest, ops: group(ops) })
    }
}

/// Consecutive writes to a segment share the last sync, and small adjacent writes are merged.
fn group(ops: Vec<WalOp>) -> Vec<WalOp> {
    let mut grouped: Vec<WalOp> = Vec::with_capacity(ops.len());
    for mut op in ops {
        if let (WalOp::WriteAt { segment, .. }, Some(WalOp::Sync { segment: synced })) = (&op, grouped.last())
            && segment == synced
            && matches!(grouped[..], [.., WalOp::WriteAt { .. }, WalOp::Sync { .. }])
        {
            grouped.pop();
            if let WalOp::WriteAt { offset, bytes, .. } = &mut op
                && let Some(WalOp::WriteAt { offset: begin, bytes: before, .. }) = grouped.last()
                && begin + before.len() as u64 == *offset
                && before.len() + bytes.len() <= JOINED_BYTES
            {
                *offset = *begin;
                *bytes = [&before[..], &bytes[..]].concat().into();
                grouped.pop();
            }
        }
        grouped.push(op);
    }
    grouped
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::SegmentId;
    use alloc::vec;

    #[test]
    fn queued_writes_share_a_sync_and_small_ones_are_merged() {
        let write_at = |segment, offset, length| WalOp::WriteAt {
            segment: SegmentId(segment),
            offset,
            bytes: vec![1; length].into(),
        };
        let sync = |segment| WalOp::Sync { segment: SegmentId(segment) };
        let grouped = group(vec![
            write_at(1, 0, 1),
            sync(1),
            write_at(1, 1, 2),
            sync(1),
            write_at(1, 9, 1),
            sync(1),
            write_at(2, 0, 1),
            sync(2),
        ]);
        assert_eq!(grouped, [write_at(1, 0, 3), write_at(1, 9, 1), sync(1), write_at(2, 0, 1), sync(2)]);
        let large = [write_at(1, 0, 1), write_at(1, 1, JOINED_BYTES), sync(1)];
        assert_eq!(group(vec![large[0].clone(), sync(1), large[1].clone(), sync(1)]), large);
        let resumed = vec![WalOp::SyncDirectory, sync(1), write_at(1, 0, 1), sync(1)];
        assert_eq!(
            group(resumed.clone()),
            resumed,
            "records read after a crash are synced before the next record"
        );
    }
}
