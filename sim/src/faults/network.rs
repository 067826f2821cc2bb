//! Partitions, and messages that are lost, repeated or late.

use crate::engine::clock::MILLISECOND;
use crate::engine::counters::FaultClass;
use crate::engine::network::{Disturbance, Links, link, links};
use crate::engine::text::{Text, about};
use crate::faults::inject::Inject;
use crate::faults::processes::members_in;
use crate::faults::scene::Scene;
use crate::member::members::Members;
use crate::recording::words::names;
use serde::{Deserialize, Serialize};

/// All messages to the member are lost (`inbound`), or all messages from it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OneWay {
    pub member: usize,
    pub inbound: bool,
    pub ms: u64,
}

impl Inject for OneWay {
    const CLASS: FaultClass = FaultClass::OneWay;

    fn describe(&self) -> Text {
        let Self { member, inbound, .. } = *self;
        about!([member], "all messages {} {member} are lost", if inbound { "to" } else { "from" })
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member, inbound, ms } = *self;
        scene.cut(Self::CLASS, one_way(scene.members.len(), member, inbound));
        scene.reconnect_after(ms);
    }
}

/// The links to a member (`inbound`), or from it.
pub(super) fn one_way(members: usize, member: usize, inbound: bool) -> Links {
    let others = (0..members).filter(|other| *other != member);
    others.fold(0, |set, other| set | if inbound { link(other, member) } else { link(member, other) })
}

/// Lets the member miss all messages for `ms`.
pub(super) fn deafen(scene: &mut Scene, member: usize, ms: u64) {
    scene.fault_counters.fired(FaultClass::OneWay);
    OneWay { member, inbound: true, ms }.begin(scene);
}

/// The members in `side` (one bit each) and all others cannot reach each other.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Symmetric {
    pub side: u64,
    pub ms: u64,
}

impl Inject for Symmetric {
    const CLASS: FaultClass = FaultClass::Symmetric;

    fn describe(&self) -> Text {
        let Self { side, .. } = *self;
        format!("a partition separates {} from the rest", names(members_in(side))).into()
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { ms, .. } = *self;
        scene.cut(Self::CLASS, among(&scene.members, |members| self.links(members)));
        scene.reconnect_after(ms);
    }
}

impl Symmetric {
    fn links(self, members: usize) -> Links {
        links(members, |a, b| (self.side >> a) & 1 != (self.side >> b) & 1)
    }
}

/// Two halves of the cluster are connected only through one member.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Bridge {
    pub middle: usize,
    pub ms: u64,
}

impl Inject for Bridge {
    const CLASS: FaultClass = FaultClass::Bridge;

    fn describe(&self) -> Text {
        let Self { middle, .. } = *self;
        about!([middle], "only {middle} connects two halves")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { ms, .. } = *self;
        scene.cut(Self::CLASS, among(&scene.members, |members| self.links(members)));
        scene.reconnect_after(ms);
    }
}

impl Bridge {
    fn links(self, members: usize) -> Links {
        // The cluster may have shrunk since the fault was drawn.
        let middle = self.middle % members;
        let half = |member: usize| (member + members - middle) % members <= (members - 1) / 2;
        links(members, |a, b| a != middle && b != middle && half(a) != half(b))
    }
}

/// Every member reaches only the one in the middle.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Star {
    pub middle: usize,
    pub ms: u64,
}

impl Inject for Star {
    const CLASS: FaultClass = FaultClass::Star;

    fn describe(&self) -> Text {
        let Self { middle, .. } = *self;
        about!([middle], "every member reaches only {middle}")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { ms, .. } = *self;
        scene.cut(Self::CLASS, among(&scene.members, |members| self.links(members)));
        scene.reconnect_after(ms);
    }
}

impl Star {
    fn links(self, members: usize) -> Links {
        links(members, |a, b| a != self.middle % members && b != self.middle % members)
    }
}

/// The members form a row that starts with `first`: each reaches only its neighbours.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Chain {
    pub first: usize,
    pub ms: u64,
}

impl Inject for Chain {
    const CLASS: FaultClass = FaultClass::Chain;

    fn describe(&self) -> Text {
        let Self { first, .. } = *self;
        about!([first], "members reach only their neighbours in a row from {first}")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { ms, .. } = *self;
        scene.cut(Self::CLASS, among(&scene.members, |members| self.links(members)));
        scene.reconnect_after(ms);
    }
}

impl Chain {
    fn links(self, members: usize) -> Links {
        let place = |member: usize| (member + members - self.first % members) % members;
        links(members, |a, b| place(a).abs_diff(place(b)) != 1)
    }
}

/// Applies a shape of links to the current members, numbered in order.
fn among(hosts: &Members, shape: impl Fn(usize) -> Links) -> Links {
    let members = hosts.current();
    let cut = shape(members.len());
    let number = |member: usize| members.iter().position(|other| *other == member);
    links(hosts.len(), |a, b| number(a).zip(number(b)).is_some_and(|(a, b)| cut & link(a, b) != 0))
}

/// `permille` of a thousand messages are lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Loss {
    pub permille: u64,
    pub ms: u64,
}

impl Inject for Loss {
    const CLASS: FaultClass = FaultClass::Loss;

    fn describe(&self) -> Text {
        let Self { permille, .. } = *self;
        format!("{} % of messages are lost", permille / 10).into()
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { permille, ms } = *self;
        disturb(scene, Self::CLASS, permille, 0, ms);
    }
}

/// `permille` of a thousand messages arrive twice.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Duplicate {
    pub permille: u64,
    pub ms: u64,
}

impl Inject for Duplicate {
    const CLASS: FaultClass = FaultClass::Duplicate;

    fn describe(&self) -> Text {
        let Self { permille, .. } = *self;
        format!("{} % of messages arrive twice", permille / 10).into()
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { permille, ms } = *self;
        disturb(scene, Self::CLASS, permille, 300, ms);
    }
}

/// Some messages are up to `spread_ms` late, and later ones may overtake them.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Reorder {
    pub permille: u64,
    pub spread_ms: u64,
    pub ms: u64,
}

impl Inject for Reorder {
    const CLASS: FaultClass = FaultClass::Reorder;

    fn describe(&self) -> Text {
        let Self { permille, .. } = *self;
        format!("{} % of messages are reordered", permille / 10).into()
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { permille, spread_ms, ms } = *self;
        disturb(scene, Self::CLASS, permille, spread_ms, ms);
    }
}

/// Some messages are up to `most_ms` late, and hold up the later ones of their connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DelayTail {
    pub permille: u64,
    pub most_ms: u64,
    pub ms: u64,
}

impl Inject for DelayTail {
    const CLASS: FaultClass = FaultClass::DelayTail;

    fn describe(&self) -> Text {
        let Self { most_ms, .. } = *self;
        format!("some messages are up to {most_ms} ms late").into()
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { permille, most_ms, ms } = *self;
        disturb(scene, Self::CLASS, permille, most_ms, ms);
    }
}

/// Affects `permille` of a thousand messages on all links for `ms`.
fn disturb(scene: &mut Scene, class: FaultClass, permille: u64, delay_ms: u64, ms: u64) {
    scene.disturb(Disturbance {
        id: scene.item as u64,
        class,
        links: Links::MAX,
        permille,
        delay: delay_ms * MILLISECOND,
    });
    scene.reconnect_after(ms);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many members each member reaches, itself included.
    fn reach(cut: Links, members: usize) -> Vec<usize> {
        (0..members)
            .map(|a| (0..members).filter(|b| a == *b || cut & (link(a, *b) | link(*b, a)) == 0).count())
            .collect()
    }

    #[test]
    fn a_bridge_a_star_and_a_chain_leave_one_member_with_a_quorum() {
        for members in [3, 5] {
            for middle in 0..members {
                let (bridge, star) = (Bridge { middle, ms: 0 }, Star { middle, ms: 0 });
                assert_eq!(reach(bridge.links(members), members)[middle], members);
                assert_eq!(
                    reach(bridge.links(members), members)
                        .iter()
                        .filter(|seen| **seen == members / 2 + 1)
                        .count(),
                    members - 1
                );
                assert_eq!(reach(star.links(members), members)[middle], members);
                assert_eq!(
                    reach(star.links(members), members).iter().filter(|seen| **seen == 2).count(),
                    members - 1
                );
                let chain = reach(Chain { first: middle, ms: 0 }.links(members), members);
                assert_eq!(chain.iter().filter(|seen| **seen == 3).count(), members - 2);
            }
        }
    }

    #[test]
    fn a_partition_cuts_both_directions_between_its_sides_only() {
        let cut = Symmetric { side: 0b001, ms: 0 }.links(3);
        assert_eq!(cut, link(0, 1) | link(1, 0) | link(0, 2) | link(2, 0));
    }
}
