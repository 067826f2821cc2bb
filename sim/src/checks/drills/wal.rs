//! After any records, releases, restarts and crashes, a WAL equals a plain list of entries.

use crate::{checks::ensure::ensure, engine::randomness::Rng, member::disk::SimDisk};
use quorate_core::consensus::{Entry, Payload};
use quorate_core::storage::WalOp;
use quorate_core::types::{ClusterId, LogId, LogIndex, MemberId, RequestId, SegmentId, StateNumber, Term};
use quorate_core::wal::{
    BOOTSTRAP_TERM, Identity, Planner, Record, Recovery, WalDamage, WalSettings, is_blank,
};

/// The content of a WAL after one of its records.
type Content = ((Term, LogIndex, StateNumber), Vec<Entry>);

fn bootstrap(settings: WalSettings) -> (Planner, SimDisk, Vec<Content>) {
    let log = vec![Entry { id: LogId { term: BOOTSTRAP_TERM, index: LogIndex(1) }, payload: Payload::Empty }];
    let identity = Identity { cluster: ClusterId(1), member: MemberId(1) };
    let new = Planner::bootstrap(identity, log, settings, [0; 32]);
    (new.planner, SimDisk::default(), vec![((new.term, new.commit, new.state), new.entries)])
}

pub(super) fn drill(rng: &mut Rng) -> Result<(), String> {
    let spares = rng.below(3);
    let settings = WalSettings { segment_bytes: 8 << 10, spare_segments: spares as usize };
    let (mut wal, mut disk, mut history) = bootstrap(settings);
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
        let ((term, commit, state), log) = history[history.len() - 1].clone();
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
        if step == 1 || rng.permille(60) {
            let (ids, mut files): (Vec<_>, Vec<_>) = disk.segments().into_iter().unzip();
            let recover = |files: &[bytes::Bytes]| {
                let mut recovery = Recovery::new(commit, settings, [step as u8; 32]);
                ids.iter().zip(files).try_for_each(|(id, bytes)| recovery.segment(*id, bytes))?;
                recovery.finish()
            };
            let read = recover(&files).map_err(|error| error.to_string())?;
            let mut cut = files.clone();
            cut[(newest.0 - ids[0].0) as usize].truncate(1 << (step % 13));
            ensure!(recover(&cut).is_err(), "the WAL accepts a cut in its newest segment");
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
        } else {
            change(rng, &mut wal, &mut history, 600);
        }
    }
    (0..4).try_for_each(|_| drill_crashes(rng, settings))
}

fn change(rng: &mut Rng, wal: &mut Planner, history: &mut Vec<Content>, entry_bytes: u64) {
    let ((mut term, mut commit, mut state), mut log) = history[history.len() - 1].clone();
    let (kind, kept) = (rng.below(15), LogIndex(rng.between(commit.0, log.len() as u64)));
    if kind == 0 {
        commit = kept;
        wal.append(&Record::Commit(commit));
        wal.release(commit);
    } else if kind == 1 {
        state = state.next();
        wal.adopt(state);
    } else if kind < 5 {
        term = term.next();
        wal.append(&Record::HardState { term, vote: None });
        history.push(((term, commit, state), log.clone()));
        wal.append(&Record::Truncate { from: kept.next() });
        log.truncate(kept.0 as usize);
    } else {
        let command = vec![b'.'; rng.below(entry_bytes) as usize].into();
        let payload = Payload::Command { request: RequestId::of_etcd(history.len() as u64), command };
        log.push(Entry { id: LogId { term, index: LogIndex(log.len() as u64 + 1) }, payload });
        wal.append(&Record::Entry(log[log.len() - 1].clone()));
    }
    history.push(((term, commit, state), log));
}

/// After a kill, a failed sync or a power failure, a WAL has its last durable content or a later one.
fn drill_crashes(rng: &mut Rng, settings: WalSettings) -> Result<(), String> {
    let (mut wal, mut disk, mut history) = bootstrap(settings);
    let (mut durable, mut incarnation, mut used) = (0_usize, 1_u64, 0_u64);
    for start in 1..=8_u8 {
        let mut queued = std::collections::VecDeque::from_iter(wal.seal().zip(Some(history.len() - 1)));
        for _ in 0..rng.long_tail(0, 80) {
            if let Some(((number, ops), content)) = queued.pop_front_if(|_| rng.permille(400)) {
                ops.iter().try_for_each(|op| disk.apply(op)).map_err(|error| error.to_string())?;
                wal.durable(number);
                (durable, used) = (content, incarnation);
            }
            if rng.permille(100) {
                wal.idle()
            } else {
                change(rng, &mut wal, &mut history, 1_500)
            }
            queued.extend(rng.permille(330).then(|| wal.seal()).flatten().zip(Some(history.len() - 1)));
        }
        let (_, ops) = queued.pop_front().map(|of| of.0).or_else(|| wal.seal()).unwrap_or_default();
        // Most crashes come right before a sync, when there is most to lose.
        let odds = |op: &WalOp| if matches!(op, WalOp::Sync { .. }) { 500 } else { 100 };
        let done = ops.iter().take_while(|op| !rng.permille(odds(op))).count();
        ops[..done].iter().try_for_each(|op| disk.apply(op)).map_err(|error| error.to_string())?;
        (disk.failing_sync, disk.garbage) = (rng.permille(330), rng.permille(500));
        let has_failed = disk.failing_sync && ops.get(done).is_some_and(|op| disk.apply(op).is_err());
        disk.kill(rng.stream());
        let outage = (!has_failed && rng.permille(800)).then(|| disk.crash(rng.stream()));
        let read = match disk.recover(Recovery::new(LogIndex(0), settings, [start; 32])) {
            Err(WalDamage::Empty) if used == 0 && durable == 0 => break,
            read => read.map_err(|error| format!("after crash {start} with {outage:?}, {error}"))?,
        };
        let (hard, base) = ((read.term, read.commit, read.state), read.base.index.0 as usize);
        let is_read = |of: &&Content| of.0 == hard && of.1.get(base..) == Some(&read.entries[..]);
        let found = history[durable..].iter().rfind(is_read).filter(|_| read.incarnation.0 > used).cloned();
        history
            .push(found.ok_or_else(|| format!("crash {start} loses synced records: {outage:?} {hard:?}"))?);
        // Without a power failure, the content may be only in the page cache.
        durable = outage.map_or(durable, |_| history.len() - 1);
        (wal, incarnation) = (read.planner, read.incarnation.0);
    }
    Ok(())
}
