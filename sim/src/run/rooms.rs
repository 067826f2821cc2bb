//! Passes the events of members and clients to everything that reads them.

use crate::checks::Checks;
use crate::clients::event::ClientEvent;
use crate::clients::frontend::{Clients, Frontend};
use crate::clients::sessions::Sessions;
use crate::faults::operator::Operator;
use crate::faults::scene::{Faults, Scene};
use crate::member::event::{Event, Listener};
use crate::member::host::Half;
use crate::member::world::World;
use crate::run::latency::Measurement;
use crate::run::liveness::LivenessChecks;
use crate::run::maintenance::{self, Maintenance};
use crate::run::{actions, observer};
use quorate_checker::history::{Outcome, Response};
use quorate_core::types::LogIndex;

/// Everything of a run besides its world.
pub(crate) struct Rooms {
    pub clients: Clients,
    pub checks: Checks,
    pub faults: Faults,
    pub liveness: LivenessChecks,
    pub measurement: Measurement,
    pub maintenance: Maintenance,
    /// The hosts follow the configurations of the committed log through this index.
    pub configured: LogIndex,
}

impl Listener for Rooms {
    fn on_event(&mut self, world: &mut World, member: usize, event: &Event) {
        observer::on_event(world, member, event);
        self.checks.on_member(world, member, event);
        if !world.has_stories() {
            self.follow_cluster(world, member, event);
        }
        let actions = self.faults.on_event(world, member, event);
        actions::execute(self, world, actions);
    }
}

impl Rooms {
    /// Passes an event to the parts that know only one cluster.
    fn follow_cluster(&mut self, world: &mut World, member: usize, event: &Event) {
        for (request, revision) in self.checks.auto_compactions.drain(..) {
            self.clients.sessions.record_auto_compaction(world, request, revision);
        }
        if event.is_election() {
            self.measurement.on_elected(world);
        }
        if let Event::Turn { half: Half::Log, .. } = event {
            self.follow_configurations(world, member);
        }
        self.with_clients(world, |clients| clients.on_event(member, event));
    }

    /// Lets the clients work, and passes on their events.
    pub fn with_clients(&mut self, world: &mut World, work: impl FnOnce(&mut Frontend)) {
        work(&mut self.clients.at(world));
        while let Some(event) = self.clients.events.pop_front() {
            self.checks.on_client(world, &event);
            self.on_client_event(world, &event);
        }
    }

    /// Runs a part of the fault with the number `item`, and executes its actions.
    pub fn play(&mut self, world: &mut World, item: usize, part: impl FnOnce(&mut Scene)) {
        let actions = self.faults.play(world, item, part);
        actions::execute(self, world, actions);
    }

    fn on_client_event(&mut self, world: &mut World, event: &ClientEvent) {
        match *event {
            ClientEvent::Returned { member, op, invoked, ref outcome, .. } => {
                if let Outcome::Ok { response: Response::Put { .. } } = outcome {
                    self.liveness.on_write(invoked, world.now);
                }
                if Sessions::is_probe(op) {
                    self.measurement.on_write(world, op, outcome);
                    self.liveness.on_probed(world, &mut self.clients.sessions, member, op, outcome);
                }
            }
            ClientEvent::Unanswered { member, op, invoked } => {
                self.liveness.check_silence(world, op, member, invoked)
            }
            ClientEvent::OrderEnded { op, ref outcome } if maintenance::is_op(op) => {
                self.maintenance.on_outcome(world, outcome)
            }
            ClientEvent::OrderEnded { op, ref outcome } => {
                self.play(world, 0, |scene| scene.script::<Operator>().on_outcome(scene, op, outcome))
            }
            _ => {}
        }
    }

    fn follow_configurations(&mut self, world: &mut World, member: usize) {
        while self.configured < self.checks.logs.committed() {
            self.configured = self.configured.next();
            let Some(configuration) = self.checks.logs.configuration_at(self.configured) else { continue };
            let before = std::mem::replace(&mut world.members.configuration, configuration.clone());
            self.on_event(world, member, &Event::Reconfigured { entry: self.configured, before: &before });
        }
    }
}
