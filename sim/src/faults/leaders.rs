//! Faults that wait for an election: storms of kills, and transfers of the leadership.

use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::counters::FaultClass;
use crate::engine::text::{Text, about};
use crate::faults::inject::{Inject, Script};
use crate::faults::network::deafen;
use crate::faults::scene::{Action, Scene};
use crate::member::event::Event;
use quorate_core::consensus::{Message, RaftMessage};
use quorate_core::member::Body;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A leader in a storm can still send a number of appends with entries that is drawn below this bound.
const STORM_APPENDS: u64 = 4;

/// The next `times` leaders die at most `most_ms` after their election, and only their first few appends
/// are sent. This produces the case of figure 8 in the Raft paper.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Storm {
    pub times: u64,
    pub most_ms: u64,
}

impl Inject for Storm {
    const CLASS: FaultClass = FaultClass::Storm;

    fn describe(&self) -> Text {
        let Self { times, .. } = *self;
        format!("the next {times} leaders will die soon after their election").into()
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { times, most_ms } = *self;
        let mut storm = scene.script::<Storming>();
        storm.left = times;
        storm.delay_max = most_ms * MILLISECOND;
        storm.victims = 0;
        if let Some(member) = scene.members.iter().position(|host| host.leads()) {
            storm.kill_new_leader(scene, member);
        }
    }
}

#[derive(Default)]
struct Storming {
    /// How many more new leaders will be killed, and the maximum delay after each election.
    left: u64,
    delay_max: Nanos,
    victims: u64,
    /// The appends with entries that each victim (member and incarnation) can still send.
    appends_left: BTreeMap<(usize, u64), u64>,
}

impl Script for Storming {
    fn on_event(&mut self, scene: &mut Scene, member: usize, event: &Event) {
        match event {
            _ if event.is_election() => self.kill_new_leader(scene, member),
            Event::Durable(write) => scene.mattered_if(
                FaultClass::SlowStorm,
                self.left > 0 && write.slowed && write.carries.hard_state,
            ),
            Event::Leaving { envelope, .. } => {
                let has_entries = matches!(&envelope.message, Message::Raft(RaftMessage::Append { entries, .. }) if !entries.is_empty());
                match self
                    .appends_left
                    .get_mut(&(member, scene.members[member].incarnation))
                    .filter(|_| has_entries)
                {
                    Some(0) => scene.act(Action::Intercept(None)),
                    Some(left) => *left -= 1,
                    None => {}
                }
            }
            _ => {}
        }
    }

    fn on_healed(&mut self) {
        *self = Self::default();
    }
}

impl Storming {
    fn kill_new_leader(&mut self, scene: &mut Scene, member: usize) {
        if self.left == 0 {
            return;
        }
        self.left -= 1;
        if scene.members.iter().any(|host| !host.faults.slow.is_empty()) {
            scene.fault_counters.fired(FaultClass::SlowStorm);
        }
        self.victims += 1;
        scene.mattered_if(Storm::CLASS, self.victims > 1);
        let delay = scene.rng.below(self.delay_max);
        let down = scene.rng.long_tail(20 * MILLISECOND, 1_500 * MILLISECOND);
        self.appends_left.insert((member, scene.members[member].incarnation), scene.rng.below(STORM_APPENDS));
        scene.kill_after(member, delay, down);
    }
}

/// Leadership is transferred. If `deaf_ms` is above 0, the old leader receives no messages for that long
/// and may believe that it still leads.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Transfer {
    pub target: usize,
    pub deaf_ms: u64,
}

impl Inject for Transfer {
    const CLASS: FaultClass = FaultClass::Transfer;

    fn describe(&self) -> Text {
        let Self { target, deaf_ms } = *self;
        about!(
            [target],
            "leadership is transferred to {target}, and the old leader receives nothing for {deaf_ms} ms"
        )
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { target, deaf_ms } = *self;
        let leads = |member: &usize| scene.members[*member].leads() && *member != target;
        let Some(leader) = (0..scene.members.len()).find(leads) else { return };
        scene.script::<Transferring>().0 = Some((target, scene.now + 2 * scene.parameters.election));
        let body =
            if scene.rng.permille(500) { Body::Transfer(scene.members[target].id) } else { Body::HandOver };
        scene.submit(leader, body);
        if deaf_ms > 0 {
            deafen(scene, leader, deaf_ms);
        }
    }
}

/// The target of the last transfer, and the time by which its election counts as the effect.
#[derive(Default)]
struct Transferring(Option<(usize, Nanos)>);

impl Script for Transferring {
    fn on_event(&mut self, scene: &mut Scene, member: usize, event: &Event) {
        let succeeds = |(target, until): &mut (usize, Nanos)| {
            event.is_election() && *target == member && *until >= scene.now
        };
        scene.mattered_if(Transfer::CLASS, self.0.take_if(succeeds).is_some());
    }
}
