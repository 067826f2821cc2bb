//! The thread of a member's state store: executes its work in order. Each task takes a random time.

use crate::engine::clock::MILLISECOND;
use crate::engine::text::about;
use crate::member::event::Event;
use crate::member::hosts::Hosts;
use crate::member::store::SimStore;
use crate::member::timer::Job;
use quorate_core::kv::mvcc::Cleaning;
use quorate_core::member::{StateInput, StoreDone, StoreWork};
use quorate_core::types::BatchNumber;

impl Hosts<'_> {
    pub fn on_store_work(&mut self, member: usize, task: StoreWork) {
        if let StoreWork::Clean(cleaning) = task {
            return self.clean_later(member, cleaning);
        }
        let process = self.world.members.process_mut(member);
        if matches!(task, StoreWork::Sync | StoreWork::SwitchState { .. }) {
            process.sync_begun_at = process.state.applied();
        }
        if matches!(task, StoreWork::SwitchState { .. }) {
            process.cleaning = None;
        }
        let is_write = matches!(task, StoreWork::Persist { .. });
        process.tasks.push_back(task);
        let host = &mut self.world.members[member];
        let process = host.process.as_mut().expect("runs");
        if let Some(cleaning) = process.cleaning.take_if(|_| is_write && host.store_rng.permille(200)) {
            process.tasks.push_back(StoreWork::Clean(cleaning));
        }
        self.pump_store(member);
    }

    /// A real cleaner has its own thread, so later batches often overtake it, and it may overtake a sync.
    fn clean_later(&mut self, member: usize, cleaning: Cleaning) {
        let host = &mut self.world.members[member];
        let process = host.process.as_mut().expect("runs");
        // A cleaning that is put off needs a further write, and a full machine accepts none.
        if host.hardware.is_none() && host.store_rng.permille(500) {
            process.cleaning = Some(cleaning);
        } else {
            process.cleaning = None;
            // The first task may have begun. It then begins again, which only makes it slower.
            let can_pass = |task: &StoreWork| matches!(task, StoreWork::Persist { .. } | StoreWork::Sync);
            let at = process.tasks.iter().rposition(|task| !can_pass(task)).map_or(0, |last| last + 1);
            process.tasks.insert(at, StoreWork::Clean(cleaning));
            self.pump_store(member);
        }
    }

    fn pump_store(&mut self, member: usize) {
        let host = &mut self.world.members[member];
        let Some(process) = host.process.as_mut().filter(|process| !process.store_busy) else { return };
        let Some(task) = process.tasks.front() else { return };
        process.store_busy = true;
        let most = match task {
            StoreWork::Persist { .. } | StoreWork::StoreRows { .. } => 4 * MILLISECOND,
            StoreWork::Sync | StoreWork::SyncState { .. } => 40 * MILLISECOND,
            _ => 2 * MILLISECOND,
        };
        let is_sync = matches!(task, StoreWork::Sync | StoreWork::SyncState { .. });
        let mut time = host.store_rng.long_tail(100_000, most);
        if is_sync {
            time += self.world.sync_delay(member);
        }
        self.world.plan(member, time, Job::StoreDone);
    }

    pub fn on_store_done(&mut self, member: usize) {
        let host = &mut self.world.members[member];
        let process = host.process.as_mut().expect("its store works only while it runs");
        process.store_busy = false;
        let task = process.tasks.pop_front().expect("something was being done");
        let mut has_deleted = matches!(task, StoreWork::SwitchState { .. } | StoreWork::BeginState { .. });
        let stored = match &task {
            StoreWork::Persist { batch, .. } => Some(batch.bytes as u64),
            StoreWork::StoreRows { .. } => Some(0),
            _ => None,
        };
        let done = match task {
            StoreWork::Persist { number, batch, .. } => {
                host.store.commit(&batch);
                process.persisted = number;
                StoreDone::Persisted { number, reader: host.store.reader() }
            }
            StoreWork::Sync => {
                host.store.sync_and_mark();
                StoreDone::Synced(process.persisted)
            }
            StoreWork::Clean(cleaning) => {
                let deleted = host.store.clean(cleaning);
                has_deleted = deleted > 0;
                self.world
                    .trace
                    .log(self.world.now, || about!([member], "{member} deletes {deleted} rows of garbage"));
                StoreDone::Cleaned { reader: host.store.reader() }
            }
            StoreWork::BeginState { state, anew } => {
                if anew || host.receiving.as_ref().is_none_or(|(number, _)| *number != state) {
                    host.receiving = Some((state, SimStore::default()));
                }
                StoreDone::StateBegun { reader: host.receiving.as_ref().expect("made above").1.reader() }
            }
            StoreWork::StoreRows { state, batch } => {
                let (number, store) = host.receiving.as_mut().expect("begun before rows come");
                assert_eq!(*number, state, "rows of another state");
                store.commit(&batch);
                StoreDone::StateStored { reader: store.reader() }
            }
            StoreWork::SyncState { state } => {
                let (number, store) = host.receiving.as_mut().expect("begun before it is synced");
                assert_eq!(*number, state, "another state than the one received");
                // A received state has only one sync, and no earlier one to fall back to.
                *store = store.copied();
                StoreDone::StateStored { reader: store.reader() }
            }
            StoreWork::SwitchState { state } => {
                let (number, store) = host.receiving.take().expect("received before it is switched to");
                assert_eq!(number, state, "another state than the one received");
                (host.store, host.state) = (store, state);
                process.persisted = BatchNumber::default();
                StoreDone::Switched
            }
            StoreWork::DropState { .. } => {
                host.receiving = None;
                self.emit(member, &Event::StateDeleted);
                return self.pump_store(member);
            }
        };
        if let Some(bytes) = stored {
            self.emit(member, &Event::Stored { bytes });
        }
        if has_deleted {
            self.emit(member, &Event::StateDeleted);
        }
        self.world.send_to_state_half(member, StateInput::Store(done));
        self.pump_store(member);
    }
}
