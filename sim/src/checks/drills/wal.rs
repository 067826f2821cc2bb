//! After any records, releases and restarts, a WAL equals a plain list of entries.

use crate::{checks::ensure::ensure, engine::randomness::Rng, member::disk::SimDisk};
use quorate_core::consensus::{Entry, Payload};
use quorate_core::types::{ClusterId, LogId, LogIndex, MemberId, RequestId, StateNumber};
use quorate_core::wal::{BOOTSTRAP_TERM, Identity, Planner, Record, Recovery, WalSettings, is_blank};

pub(super) fn drill(rng: &mut Rng) -> Result<(), String> {
    let settings = WalSettings { segment_bytes: 8 << 10, spare_segments: rng.below(3) as usize };
    let (mut term, mut commit, mut state) = (BOOTSTRAP_TERM, LogIndex(1), StateNumber::default());
    let mut log = vec![Entry { id: LogId { term, index: commit }, payload: Payload::Empty }];
    let (identity, mut disk) = (Identity { cluster: ClusterId(1), member: MemberId(1) }, SimDisk::default());
    let mut wal = Planner::bootstrap(identity, log.clone(), settings, [0; 32]).planner;
    for step in 1..=super::STEPS {
        if let Some((number, ops)) = wal.seal() {
            ops.iter().try_for_each(|op| disk.apply(op)).map_err(|error| error.to_string())?;
            wal.durable(number);
        }
        let last = log[log.len() - 1].id;
        ensure!(wal.end() == last, "the WAL ends at {} instead of {last}", wal.end());
        if wal.first() <= last.index {
            let rest = &log[rng.between(wal.first().0, last.index.0) as usize - 1..];
            let id = rest[0].id;
            let at = wal.locate(id.index, rng.below(2_000) as u32).ok_or("the WAL has lost an entry")?;
            let read = wal.read_entries(at, &disk.read(at.segment, at.offset, at.length)).unwrap_or_default();
            ensure!(!read.is_empty() && rest.starts_with(&read), "the WAL has other entries from {id} on");
            ensure!(wal.term(id.index) == Some(id.term), "the WAL has another term for {id}");
            ensure!(rng.permille(950) || wal.leave(at.segment).is_some(), "the WAL keeps a damaged segment");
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
                wal = read.planner;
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
