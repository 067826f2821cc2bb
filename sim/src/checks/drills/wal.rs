//! After any records, releases and restarts, a WAL equals a plain list of entries.

use crate::{checks::ensure::ensure, engine::randomness::Rng, member::disk::SimDisk};
use quorate_core::consensus::{Entry, Payload};
use quorate_core::storage::WalOp;
use quorate_core::types::{ClusterId, LogId, LogIndex, MemberId, RequestId, SegmentId, StateNumber};
use quorate_core::wal::{BOOTSTRAP_TERM, Identity, Planner, Record, Recovery, WalSettings, is_blank};

pub(super) fn drill(rng: &mut Rng) -> Result<(), String> {
    let spares = rng.below(3);
    let settings = WalSettings { segment_bytes: 8 << 10, spare_segments: spares as usize };
    let (mut term, mut commit, mut state) = (BOOTSTRAP_TERM, LogIndex(1), StateNumber::default());
    let mut log = vec![Entry { id: LogId { term, index: commit }, payload: Payload::Empty }];
    let (identity, mut disk) = (Identity { cluster: ClusterId(1), member: MemberId(1) }, SimDisk::default());
    let mut wal = Planner::bootstrap(identity, log.clone(), settings, [0; 32]).planner;
    let (mut damaged, mut prepared) = (SegmentId(0), SegmentId(0));
    let exists = |disk: &SimDisk, id: u64| !disk.read(SegmentId(id), 0, 1).is_empty();
    for step in 1..=super::STEPS {
        let (number, ops) = wal.seal().ok_or("the WAL omits a write")?;
        let (mut newest, mut start) = (SegmentId(0), 0_u64);
        for op in &ops {
            let reuses = |old: SegmentId| old > damaged && !exists(&disk, newest.0 + spares);
            let is_needed = match op {
                WalOp::Create { segment, length } => !exists(&disk, segment.0) && *length == 8 << 10,
                WalOp::Recycle { from, .. } => reuses(*from),
                WalOp::Remove { segment } => !reuses(*segment),
                WalOp::WriteAt { segment, offset, bytes } => {
                    (start, newest) = (if *segment > newest { *offset } else { start }, *segment);
                    !bytes.is_empty()
                }
                _ => true,
            };
            ensure!(is_needed, "the WAL plans a needless {op:?}: {settings:?}");
            disk.apply(op).map_err(|error| error.to_string())?;
        }
        wal.idle();
        ensure!(!disk.is_dirty() && wal.seal().is_none(), "the WAL omits a sync, or marks it too early");
        wal.durable(number);
        let due = Some(newest.next()).filter(|next| *next > prepared && !exists(&disk, next.0));
        ensure!(wal.prepare().map(|of| of.0) == due, "the WAL does not prepare exactly {due:?}");
        prepared = due.unwrap_or(prepared);
        let last = log[log.len() - 1].id;
        ensure!(wal.end() == last, "the WAL ends at {} instead of {last}", wal.end());
        if wal.first() <= last.index {
            let rest = &log[rng.between(wal.first().0, last.index.0) as usize - 1..];
            let (id, most) = (rest[0].id, rng.below(2_000) as u32);
            let at = wal.locate(id.index, most).ok_or("the WAL has lost an entry")?;
            let read = wal.read_entries(at, &disk.read(at.segment, at.offset, at.length)).unwrap_or_default();
            ensure!(!read.is_empty() && rest.starts_with(&read), "the WAL has other entries from {id} on");
            ensure!(wal.term(id.index) == Some(id.term), "the WAL has another term for {id}");
            let next = wal.locate(LogIndex(id.index.0 + read.len() as u64), 0).map_or(0, |next| next.length);
            let is_full = at.length + next > most || wal.locate(id.index, u32::MAX) == Some(at);
            ensure!(is_full && (at.length <= most || read.len() == 1), "the WAL reads {at:?} for {most}");
            if !rng.permille(950) {
                ensure!(wal.leave(at.segment).is_some(), "the WAL keeps a damaged segment");
                damaged = damaged.max(at.segment);
            }
        }
        let kept = LogIndex(rng.between(commit.0, last.index.0));
        match if step == 1 { 0 } else { rng.below(16) } {
            0 => {
                let (ids, mut files): (Vec<_>, Vec<_>) = disk.segments().into_iter().unzip();
                let recover = |files: &[bytes::Bytes]| {
                    let mut recovery = Recovery::new(commit, settings, [step as u8; 32]);
                    ids.iter().zip(files).try_for_each(|(id, bytes)| recovery.segment(*id, bytes))?;
                    recovery.finish()
                };
                let read = recover(&files).map_err(|error| error.to_string())?;
                if let Some(spare) = (1..ids.len()).find(|at| is_blank(ids[*at], &files[*at])) {
                    files.swap(spare - 1, spare);
                    ensure!(recover(&files).is_err(), "the WAL takes its newest segment for a spare file");
                }
                let found = (read.term, read.commit, read.state, &read.entries[..]);
                let expected = (term, commit, state, &log[commit.0 as usize..]);
                ensure!(found == expected, "the WAL recovers {found:?} instead of {expected:?}");
                let same = matches!(read.rewrites[..], [WalOp::WriteAt { offset, .. }, _] if offset == start);
                ensure!(same && read.torn_tail.is_none(), "a start does not repeat exactly the last write");
                wal.idle();
                let (number, ops) = wal.seal().ok_or("an idle WAL does not mark its last sync")?;
                wal.durable(number);
                wal.idle();
                let is_mark = matches!(ops[0], WalOp::WriteAt { offset: 1.., .. });
                ensure!(!is_mark || wal.seal().is_none(), "an idle WAL marks a sync twice");
                (wal, damaged, prepared) = (read.planner, SegmentId(0), SegmentId(0));
            }
            1 => {
                commit = kept;
                wal.append(&Record::Commit(commit));
                wal.release(commit);
            }
            2 => {
                state = state.next();
                wal.adopt(state);
            }
            3..=5 => {
                term = term.next();
                wal.append(&Record::HardState { term, vote: None });
                wal.append(&Record::Truncate { from: kept.next() });
                log.truncate(kept.0 as usize);
            }
            _ => {
                let command = vec![b'.'; rng.below(600) as usize].into();
                let payload = Payload::Command { request: RequestId::of_etcd(step), command };
                log.push(Entry { id: LogId { term, index: last.index.next() }, payload });
                wal.append(&Record::Entry(log[log.len() - 1].clone()));
            }
        }
    }
    Ok(())
}
