//! The state machine and the state store of a member, without a log, Raft or clients.

use crate::offline::settings_without_member;
use anyhow::{Context as _, Result, anyhow, bail};
use quorate_config::memory::MemoryBudget;
use quorate_core::{
    consensus::Entry,
    machine::{Machine, MachineEffect, MachineInput, View},
    member::{StoreDone, StoreWork},
    types::{BatchNumber, LogId, WriteNumber},
};
use quorate_node::{
    import::IMPORTED_STATE,
    storage::{
        data_dir::DataDir,
        state::{FjallReader, Persister, StateStore},
    },
};
use std::sync::{Arc, mpsc};

/// Slices of compactions and checkpoints after each batch of entries.
const SLICES: usize = 32;

#[derive(Debug)]
pub struct Replica {
    machine: Machine<FjallReader>,
    effects: Vec<MachineEffect<FjallReader>>,
    done: mpsc::Receiver<StoreDone<FjallReader>>,
    /// The newest batch that was queued, and the newest one on stable storage.
    queued: BatchNumber,
    synced: BatchNumber,
    persister: Closing,
}

/// Waits until the files are closed, because the directory is moved or deleted next.
#[derive(Debug)]
struct Closing(Option<Persister>);

impl Drop for Closing {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(Persister::close);
    }
}

impl Replica {
    /// Opens the state that an import has written.
    pub fn open(directory: &DataDir) -> Result<Self> {
        let memory = MemoryBudget::of_process(None);
        let store = StateStore::open(&directory.states().path(IMPORTED_STATE), memory, None)?;
        let machine =
            Machine::open(settings_without_member(memory), store.reader()).map_err(anyhow::Error::msg)?;
        let (report, done) = mpsc::channel();
        let persister = Persister::start(store, directory.states(), move |result| drop(report.send(result)))?;
        let [queued, synced] = [BatchNumber::default(); 2];
        Ok(Self { machine, effects: Vec::new(), done, queued, synced, persister: Closing(Some(persister)) })
    }

    pub fn applied(&self) -> LogId {
        self.machine.applied()
    }

    /// The state as of the last [`Self::tend`].
    pub fn view(&self) -> Arc<View<FjallReader>> {
        self.machine.view()
    }

    /// Applies the next entry. Waits while the disk is behind.
    pub fn apply(&mut self, entry: Entry) -> Result<()> {
        self.step(MachineInput::Apply([entry].into()));
        while self.machine.is_congested() {
            self.flush()?;
            self.wait()?;
        }
        Ok(())
    }

    /// Publishes the applied entries, and does some background work. Returns whether more of that is left.
    pub fn tend(&mut self) -> Result<bool> {
        while let Ok(done) = self.done.try_recv() {
            self.take(done)?;
        }
        (0..SLICES).for_each(|_| self.step(MachineInput::BackgroundWork));
        self.machine.sweep(true);
        self.flush()?;
        Ok(self.machine.has_background_work())
    }

    /// Waits until all applied entries are on stable storage.
    pub fn sync(&mut self) -> Result<()> {
        self.flush()?;
        if self.synced < self.queued {
            self.queue(StoreWork::Sync);
        }
        while self.synced < self.queued {
            self.wait()?;
        }
        Ok(())
    }

    fn step(&mut self, input: MachineInput<FjallReader>) {
        #[expect(clippy::disallowed_methods, reason = "etcd has committed the entries, and no member runs")]
        self.machine.step(input, &mut self.effects);
    }

    fn queue(&self, work: StoreWork) {
        self.persister.0.as_ref().expect("only a drop takes it").queue(work, WriteNumber(0));
    }

    fn flush(&mut self) -> Result<()> {
        self.machine.flush(&mut self.effects);
        for effect in std::mem::take(&mut self.effects) {
            match effect {
                MachineEffect::Persist { number, batch, applied } => {
                    self.queued = number;
                    self.queue(StoreWork::Persist { number, batch, applied, after: WriteNumber(0) });
                }
                MachineEffect::SyncState => self.queue(StoreWork::Sync),
                MachineEffect::Clean(cleaning) => self.queue(StoreWork::Clean(cleaning)),
                MachineEffect::Fatal(reason) => bail!("the state machine has stopped: {reason}"),
                MachineEffect::Publish(_)
                | MachineEffect::Reply(..)
                | MachineEffect::Leases(_)
                | MachineEffect::Members(_) => {}
            }
        }
        Ok(())
    }

    fn wait(&mut self) -> Result<()> {
        self.take(self.done.recv().context("the state store has stopped")?)
    }

    fn take(&mut self, done: StoreDone<FjallReader>) -> Result<()> {
        let input = match done {
            StoreDone::Persisted { number, reader } => MachineInput::Persisted(number, reader),
            StoreDone::Cleaned { reader } => MachineInput::Cleaned(reader),
            StoreDone::Synced(number) => {
                self.synced = number;
                MachineInput::Synced(number)
            }
            StoreDone::Failed(reason) | StoreDone::StateFailed(reason) => return Err(anyhow!(reason)),
            StoreDone::StateBegun { .. } | StoreDone::StateStored { .. } | StoreDone::Switched => {
                unreachable!("a replica receives no snapshot")
            }
        };
        self.step(input);
        Ok(())
    }
}
