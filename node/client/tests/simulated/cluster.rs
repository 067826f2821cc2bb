//! Three members, and the network between them.

use crate::{
    member::{Disk, Handle, MEMBERS},
    world::Dice,
};
use quorate_core::consensus::Envelope;
use quorate_web::Routes;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio_util::sync::CancellationToken;

#[derive(Clone)]
pub struct Cluster {
    dice: Dice,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    disks: [Arc<Mutex<Disk>>; 3],
    running: [Option<(Handle, Routes)>; 3],
    isolated: Option<usize>,
}

impl Cluster {
    pub fn start(dice: &Dice) -> Self {
        let cluster = Self { dice: dice.clone(), state: Arc::default() };
        cluster.heal();
        cluster
    }

    /// Starts the members that do not run, and connects all.
    pub fn heal(&self) {
        self.isolate(None);
        let State { disks, running, .. } = &mut *self.state();
        for (at, process) in running.iter_mut().enumerate() {
            process.get_or_insert_with(|| Handle::start(MEMBERS[at], &disks[at], self, &self.dice));
        }
    }

    pub fn kill(&self, member: usize) {
        if let Some((handle, _)) = self.state().running[member].take() {
            handle.killed.cancel();
        }
    }

    pub fn isolate(&self, member: Option<usize>) {
        self.state().isolated = member;
    }

    pub fn leader(&self) -> Option<usize> {
        self.state()
            .running
            .iter()
            .position(|process| process.as_ref().is_some_and(|(handle, _)| handle.leads()))
    }

    /// The handlers of a running member, and the token that its death cancels.
    pub fn connect(&self, member: usize) -> Option<(Routes, CancellationToken)> {
        self.state().running[member].as_ref().map(|(handle, routes)| (routes.clone(), handle.killed.clone()))
    }

    pub fn send(&self, envelope: Envelope) {
        let state = self.state();
        let to = MEMBERS.iter().position(|id| *id == envelope.to).expect("a member of this cluster");
        let is_cut = state.isolated.is_some_and(|at| at == to || MEMBERS[at] == envelope.from);
        if let (Some((handle, _)), false) = (&state.running[to], is_cut) {
            handle.receive(envelope);
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }
}
