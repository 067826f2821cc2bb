//! A member's WAL thread: executes the writes of the log half in batches, and reports failures to it.

use crate::engine::checker::Checker;
use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::counters::FaultClass;
use crate::engine::text::about;
use crate::member::event::{Event, StartStep};
use crate::member::host::{Carries, DiskWrite, Illness};
use crate::member::hosts::Hosts;
use crate::member::timer::Job;
use crate::setting::phase::Phase;
use quorate_core::command::AlarmKind;
use quorate_core::member::{DISK_INTERVAL, DiskSpace, FileSystem, LogInput, WalDone, WalWork};
use quorate_core::storage::WalOp;
use quorate_core::types::{SegmentId, WriteNumber};
use quorate_core::wal::Batch;
use quorate_testkit::disk::DiskError;
use std::collections::VecDeque;

/// Reads in a thousand that fail, see [`crate::setting::parameters::Parameters::fails_log_reads`].
const FAILED_READS: u64 = 100;
const FULL: FileSystem = FileSystem { total_bytes: 1 << 30, free_bytes: 0 };
const LOW: FileSystem = FileSystem { total_bytes: 1 << 30, free_bytes: 400 << 20 };

impl Hosts<'_> {
    pub fn on_wal_work(&mut self, member: usize, work: WalWork) {
        match work {
            WalWork::Write { number, ops } => self.on_write(member, number, ops),
            WalWork::Prepare { .. } => {}
            WalWork::Read { segment, offset, length } => {
                let delay = self.world.members[member].rng.long_tail(50_000, 10 * MILLISECOND);
                self.world.plan(member, delay, Job::LogRead { segment, offset, length });
            }
        }
    }

    fn on_write(&mut self, member: usize, number: WriteNumber, ops: Vec<WalOp>) {
        let end = ops.iter().rev().find_map(|op| match op {
            WalOp::WriteAt { segment, offset, bytes } => Some((*segment, offset + bytes.len() as u64)),
            _ => None,
        });
        let process = self.world.members.process_mut(member);
        let proves = process.reported_at_flush;
        let holds = (process.log.status().term, process.log.consensus().last());
        let written = std::mem::replace(&mut process.written, holds);
        let release = ops.iter().any(|op| matches!(op, WalOp::Remove { .. } | WalOp::Recycle { .. }));
        let carries = Carries { hard_state: holds.0 != written.0, entries: holds.1 != written.1, release };
        let (ops, begun) = (ops.into(), self.world.now);
        let write = DiskWrite { number, carries, ops, begun, is_batch: false, slowed: false, end, proves };
        process.writes.push_back(write);
        self.pump_disk(member);
    }

    /// Executes one batch after another. Each sync takes a random time.
    fn pump_disk(&mut self, member: usize) {
        let tiny = self.world.parameters.tiny;
        let host = &mut self.world.members[member];
        let Some(process) = host.process.as_mut().filter(|process| !process.disk_busy) else { return };
        let Some(write) = front_batch(&mut process.writes) else { return };
        let is_sync = |op: &WalOp| matches!(op, WalOp::Sync { .. } | WalOp::SyncDirectory);
        while let Some(op) = write.ops.front().filter(|op| !is_sync(op)) {
            let rolls_over = tiny && matches!(op, WalOp::Create { .. } | WalOp::Recycle { .. });
            self.world.fault_counters.mattered_if(FaultClass::Tiny, rolls_over);
            host.disk.full = host.faults.full > 0;
            match host.disk.apply(op) {
                Ok(()) => drop(write.ops.pop_front()),
                Err(DiskError::Full) => {
                    self.world.fault_counters.mattered(FaultClass::DiskFull);
                    return self.fail_disk(member, 500 * MILLISECOND);
                }
                Err(bad) => {
                    let text = format!("requests an impossible disk operation: {bad}");
                    return self.world.verdict.blame(Checker::Health, member, text);
                }
            }
        }
        let mut time = host.disk_rng.long_tail(200_000, 6 * MILLISECOND) + self.world.added_sync_delay;
        for (_, most) in &host.faults.slow {
            time += host.disk_rng.long_tail(*most / 4, *most);
            write.slowed = true;
        }

        process.disk_busy = true;
        let is_first = !process.log.is_open();
        let death = host.faults.kill_at_write.take().map(|down| (host.disk_rng.below(time), down));
        if let Some((at, down)) = death {
            self.world.fault_counters.mattered(FaultClass::Kill);
            self.world.kill_after(member, at, down);
        }
        if is_first && !self.survives(member, StartStep::Files("syncs the first write of its start")) {
            return;
        }
        self.emit(member, &Event::Syncing);
        time += std::mem::take(&mut self.world.members[member].stall) + self.world.sync_delay(member);
        self.world.plan(member, time, Job::DiskDone);
    }

    pub fn on_disk_done(&mut self, member: usize) {
        let host = &mut self.world.members[member];
        let process = host.process.as_mut().expect("its disk works only while it runs");
        process.disk_busy = false;
        let write = process.writes.front_mut().expect("something was being written");
        let failing = host.faults.fail_next_sync.take();
        host.disk.failing_sync = failing.is_some();
        host.disk.full = false;
        let synced = write.ops.pop_front().map_or(Ok(()), |op| host.disk.apply(&op));
        host.disk.failing_sync = false;
        match (synced, failing) {
            (Err(DiskError::SyncFailed), Some(down)) => {
                self.world.fault_counters.mattered_if(FaultClass::FsyncError, host.disk.is_dirty());
                return self.fail_disk(member, down);
            }
            (Ok(()), _) => {}
            (Err(bad), _) => {
                let text = format!("requests an impossible disk operation: {bad}");
                return self.world.verdict.blame(Checker::Health, member, text);
            }
        }
        if write.ops.is_empty() {
            let write = process.writes.pop_front().expect("it was there");
            process.durable = write.carries;

            let is_late = write.slowed && self.world.now - write.begun > self.world.parameters.heartbeat;
            self.world.fault_counters.mattered_if(FaultClass::SlowDisk, is_late);
            while let Some((_, end)) = process.ends.pop_front_if(|end| end.0 <= write.proves) {
                host.proven = end.max(host.proven);
            }
            process.ends.extend(write.end.map(|end| (write.number, end)));

            self.world.send_to_log_half(member, LogInput::Wal(WalDone::Durable(write.number)));
            self.emit(member, &Event::Durable(&write));
        }
        self.pump_disk(member);
    }

    /// A failed disk ends the process, which restarts after `down`.
    fn fail_disk(&mut self, member: usize, down: Nanos) {
        self.world.trace.log(self.world.now, || about!([member], "the disk of {member} fails"));
        let process = self.world.members.process_mut(member);
        process.disk_busy = true;
        process.down = Some(down);
        self.world
            .send_to_log_half(member, LogInput::Wal(WalDone::Failed("the simulated disk failed".into())));
    }

    /// A member measures its disk only once the disk is low, an [`Illness::FullDisk`] has begun, or it may have to
    /// clear the alarm of another disk. Small machines have [`Self::measure_small_disk`].
    pub fn measure_disk(&mut self, member: usize) {
        let host = &mut self.world.members[member];
        let is_full = host.faults.illness == Some(Illness::FullDisk);
        let mut alarms = host.process.iter().flat_map(|process| process.view.alarms());
        let has_alarm = alarms.any(|alarm| alarm.kind == AlarmKind::DiskFull);
        host.measures_disk |= is_full || host.has_low_disk || (has_alarm && host.hardware.is_none());
        if host.measures_disk {
            let roomy = if host.has_low_disk { LOW } else { FileSystem::UNLIMITED };
            let disk = if is_full { FULL } else { roomy };
            self.world.send_to_log_half(member, LogInput::Disk(DiskSpace { state: disk, wal: disk }));
        }
    }

    /// A member on a small machine measures its disk before it opens its log, and then as often as a real one.
    pub fn measure_small_disk(&mut self, member: usize) {
        let disk = self.world.members[member].space().expect("the machine is small");
        self.world.send_to_log_half(member, LogInput::Disk(DiskSpace { state: disk, wal: disk }));
        self.world.plan(member, DISK_INTERVAL.as_nanos() as Nanos, Job::MeasureDisk);
    }

    pub fn on_log_read(&mut self, member: usize, segment: SegmentId, offset: u64, length: u32) {
        let host = &mut self.world.members[member];
        let mut bytes = host.disk.read(segment, offset, length);
        if self.world.parameters.fails_log_reads
            && self.world.phase == Phase::Chaos
            && host.rng.permille(FAILED_READS)
        {
            bytes.truncate(host.rng.below(bytes.len() as u64) as usize);
            host.process.as_mut().expect("runs").failed_reads.insert(segment);
            self.world.fault_counters.fired(FaultClass::ReadError);
        }
        self.world.send_to_log_half(member, LogInput::Wal(WalDone::Read { segment, offset, bytes }));
    }
}

/// The batch in progress. Without one, the waiting writes become the next.
fn front_batch(writes: &mut VecDeque<DiskWrite>) -> Option<&mut DiskWrite> {
    if !writes.front()?.is_batch {
        let queue = writes.iter_mut().map(|write| (write.number, std::mem::take(&mut write.ops).into()));
        let Batch { newest, ops } = Batch::take(queue)?;
        let mut batch = DiskWrite { number: newest, ops: ops.into(), is_batch: true, ..writes.pop_front()? };
        while let Some(DiskWrite { carries, end, proves, .. }) =
            writes.pop_front_if(|next| next.number <= newest)
        {
            batch.carries.hard_state |= carries.hard_state;
            batch.carries.entries |= carries.entries;
            batch.carries.release |= carries.release;
            (batch.end, batch.proves) = (end.or(batch.end), proves);
        }
        writes.push_front(batch);
    }
    writes.front_mut()
}
