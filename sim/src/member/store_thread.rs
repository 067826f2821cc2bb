//! The thread of a member's state store: executes its work in order. Each task takes a random time.

use crate::checks::invariants::Checker;
use crate::engine::clock::MILLISECOND;
use crate::engine::event::Event;
use crate::engine::simulation::Simulation;
use crate::engine::world::World;
use crate::member::host::StoreTask;
use crate::member::store::SimStore;
use crate::recording::text::about;
use quorate_core::kv::mvcc::Cleaning;
use quorate_core::member::{StateInput, StoreDone, StoreWork};
use quorate_core::types::BatchNumber;

impl Simulation {
    pub fn on_store_work(&mut self, member: usize, work: StoreWork) {
        let task = match work {
            StoreWork::Persist { number, batch, applied, after } => {
                let reported = self.world.members.process(member).reported;
                if after > reported {
                    let text = about!(
                        [member, applied],
                        "{member} stores its state at {applied} before write {after} is durable; \
                         durable is {reported}"
                    );
                    self.world.checks.report(Checker::CommittedIsDurable, text);
                }
                self.world.checks.on_persist(member, applied);
                StoreTask::Persist(number, batch)
            }
            StoreWork::Sync => StoreTask::Sync,
            StoreWork::Clean(cleaning) => return self.world.clean_later(member, cleaning),
            StoreWork::BeginState { state, anew } => StoreTask::BeginState(state, anew),
            StoreWork::StoreRows { state, batch } => StoreTask::StoreRows(state, batch),
            StoreWork::SyncState { state } => StoreTask::SyncState(state),
            StoreWork::SwitchState { state } => StoreTask::SwitchState(state),
            StoreWork::DropState { .. } => StoreTask::DropState,
        };
        self.snapshot_faults.on_task(&mut self.world, member, &task);
        let process = self.world.members.process_mut(member);
        if matches!(task, StoreTask::Sync | StoreTask::SwitchState(_)) {
            process.sync_begun_at = process.state.applied();
        }
        if matches!(task, StoreTask::SwitchState(_)) {
            process.cleaning = None;
        }
        let is_write = matches!(task, StoreTask::Persist(..));
        process.tasks.push_back(task);
        let host = &mut self.world.members[member];
        let process = host.process.as_mut().expect("runs");
        if let Some(cleaning) = process.cleaning.take_if(|_| is_write && host.store_rng.permille(200)) {
            process.tasks.push_back(StoreTask::Clean(cleaning));
        }
        self.world.pump_store(member);
    }
}

impl World {
    /// A real cleaner has its own thread, so later batches often overtake it, and it may overtake a sync.
    fn clean_later(&mut self, member: usize, cleaning: Cleaning) {
        let host = &mut self.members[member];
        let process = host.process.as_mut().expect("runs");
        if host.store_rng.permille(500) {
            process.cleaning = Some(cleaning);
        } else {
            process.cleaning = None;
            // The first task may have begun. It then begins again, which only makes it slower.
            let can_pass = |task: &StoreTask| matches!(task, StoreTask::Persist(..) | StoreTask::Sync);
            let at = process.tasks.iter().rposition(|task| !can_pass(task)).map_or(0, |last| last + 1);
            process.tasks.insert(at, StoreTask::Clean(cleaning));
            self.pump_store(member);
        }
    }

    fn pump_store(&mut self, member: usize) {
        let host = &mut self.members[member];
        let Some(process) = host.process.as_mut().filter(|process| !process.store_busy) else { return };
        let Some(task) = process.tasks.front() else { return };
        process.store_busy = true;
        let most = match task {
            StoreTask::Persist(..) | StoreTask::StoreRows(..) => 4 * MILLISECOND,
            StoreTask::Sync | StoreTask::SyncState(_) => 40 * MILLISECOND,
            StoreTask::Clean(_)
            | StoreTask::BeginState(..)
            | StoreTask::SwitchState(_)
            | StoreTask::DropState => 2 * MILLISECOND,
        };
        let incarnation = host.incarnation;
        let time = host.store_rng.long_tail(100_000, most);
        self.after(time, Event::StoreDone { member, incarnation });
    }

    pub fn on_store_done(&mut self, member: usize) {
        let host = &mut self.members[member];
        let process = host.process.as_mut().expect("its store works only while it runs");
        process.store_busy = false;
        match process.tasks.pop_front().expect("something was being done") {
            StoreTask::Persist(number, batch) => {
                host.store.commit(&batch);
                process.persisted = number;
                let reader = host.store.reader();
                self.send_to_state_half(member, StateInput::Store(StoreDone::Persisted { number, reader }));
            }
            StoreTask::Sync => {
                host.store.sync();
                let number = process.persisted;
                self.send_to_state_half(member, StateInput::Store(StoreDone::Synced(number)));
            }
            StoreTask::Clean(cleaning) => {
                let deleted = host.store.clean(cleaning);
                self.trace.log(self.now, || about!([member], "{member} deletes {deleted} rows of garbage"));
                let reader = host.store.reader();
                self.send_to_state_half(member, StateInput::Store(StoreDone::Cleaned { reader }));
            }
            StoreTask::BeginState(state, anew) => {
                if anew || host.receiving.as_ref().is_none_or(|(number, _)| *number != state) {
                    host.receiving = Some((state, SimStore::new()));
                }
                let reader = host.receiving.as_ref().expect("made above").1.reader();
                self.send_to_state_half(member, StateInput::Store(StoreDone::StateBegun { reader }));
            }
            StoreTask::StoreRows(state, batch) => {
                let (number, store) = host.receiving.as_mut().expect("begun before rows come");
                assert_eq!(*number, state, "rows of another state");
                store.commit(&batch);
                let reader = store.reader();
                self.send_to_state_half(member, StateInput::Store(StoreDone::StateStored { reader }));
            }
            StoreTask::SyncState(state) => {
                let (number, store) = host.receiving.as_mut().expect("begun before it is synced");
                assert_eq!(*number, state, "another state than the one received");
                // A received state has only one sync, and no earlier one to fall back to.
                *store = store.copied();
                let reader = store.reader();
                self.send_to_state_half(member, StateInput::Store(StoreDone::StateStored { reader }));
            }
            StoreTask::SwitchState(state) => {
                let (number, store) = host.receiving.take().expect("received before it is switched to");
                assert_eq!(number, state, "another state than the one received");
                (host.store, host.state) = (store, state);
                process.persisted = BatchNumber::default();
                self.send_to_state_half(member, StateInput::Store(StoreDone::Switched));
            }
            StoreTask::DropState => host.receiving = None,
        }
        self.pump_store(member);
    }
}
