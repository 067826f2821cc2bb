//! Breadth-first search over the states of the cluster.
//!
//! Any message may be lost, so a network with additional messages allows every behaviour of a network without
//! them. This permits two shortcuts, with which the search still reaches every state of the members:
//!
//! - It skips a state that it has already seen with the same messages or more.
//! - It delivers *echoes* at once: messages that the receiver only answers, without changing its state.

use super::host::{Change, Event, MEMBERS, Pace};
use super::network::Network;
use super::properties::check;
use super::scope::{Budget, Cost, Scope};
use super::states::{MemberStates, StateId, Step, Stop};
use quorate_core::consensus::Envelope;
use quorate_core::types::MemberId;
use std::collections::HashMap;

/// The number of nodes. Each takes about 200 bytes.
const NODES_MAX: usize = 30_000_000;

/// A state of the cluster without its network.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Cluster {
    pub members: [StateId; MEMBERS],
    budget: Budget,
}

/// A step of one member.
#[derive(Clone, Copy, Debug)]
pub struct Move {
    pub member: usize,
    pub step: Step,
}

#[derive(Clone, Copy, Debug)]
struct Node {
    cluster: Cluster,
    network: Network,
    /// The node and the move that first led here; `None` for the start.
    origin: Option<(u32, Move)>,
    /// The number of moves from the start.
    distance: u32,
    /// Another node at the same distance has the same cluster and more messages.
    is_covered: bool,
}

#[derive(Debug)]
pub struct Search {
    scope: Scope,
    pub states: MemberStates,
    /// In the order of their distance from the start.
    nodes: Vec<Node>,
    /// The nodes for each state of the cluster, except those whose messages are a subset of another node's.
    twins: HashMap<Cluster, Vec<u32>>,
    /// The node and the move that the search has tried last.
    last: Option<(u32, Move)>,
    /// Only a test turns the two shortcuts off, to compare the results.
    pub has_shortcuts: bool,
}

impl Search {
    pub fn new(scope: Scope) -> Self {
        let (states, twins) = (MemberStates::new(scope), HashMap::new());
        Self { scope, states, nodes: Vec::new(), twins, last: None, has_shortcuts: true }
    }

    /// Visits all states of the scope, or stops at the first violation.
    pub fn run(&mut self) -> Result<(), Stop> {
        let members = self.start()?;
        self.visit(Cluster { members, budget: self.scope.budget }, Network::default())?;
        let mut expanded = 0;
        while let Some(&Node { cluster, network, is_covered, .. }) = self.nodes.get(expanded as usize) {
            for (member, event, cost) in if is_covered { Vec::new() } else { self.events(cluster, network) } {
                if let Some(budget) = cluster.budget.pay(cost) {
                    self.try_event(expanded, member, event, budget)?;
                }
            }
            expanded += 1;
        }
        Ok(())
    }

    /// The number of different states, not counting differences of the network.
    pub fn count(&self) -> usize {
        self.twins.len()
    }

    /// The states of the members at the start.
    pub fn start(&mut self) -> Result<[StateId; MEMBERS], Stop> {
        let mut members = std::array::from_fn(|member| member as StateId);
        if !self.scope.elected {
            return Ok(members);
        }
        self.play(&mut members, Event::Wake, |_| true)?;
        for member in members.iter_mut().filter(|_| self.scope.has_rollbacks()) {
            *member = self.states.next(*member, Step::synced(Event::Copy))?.0;
        }
        let events = if self.scope.witnessed { &[Event::Write, Event::Wake][..] } else { &[] };
        for &event in events {
            self.play(&mut members, event, |sent| sent.to != MemberId(3) || !sent.message.is_bulk())?;
        }
        Ok(members)
    }

    /// Runs an event of n1, and delivers each message that follows and `arrives`, once.
    fn play(
        &mut self,
        members: &mut [StateId; MEMBERS],
        event: Event,
        arrives: fn(&Envelope) -> bool,
    ) -> Result<(), Stop> {
        let (mut network, mut delivered) = (Network::default(), Network::default());
        let mut next = Some((0, event));
        while let Some((member, event)) = next {
            let (state, sent) = self.states.next(members[member], Step::synced(event))?;
            (members[member], network) = (state, network.with(sent));
            let id = network.without(delivered).ids().find(|id| arrives(self.states.messages.get(*id)));
            next = id
                .inspect(|id| delivered.insert(*id))
                .map(|id| (self.states.messages.receiver(id), Event::Receive(id)));
        }
        Ok(())
    }

    /// The events that may happen next, each with its member and its cost.
    fn events(&self, cluster: Cluster, network: Network) -> Vec<(usize, Event, Option<Cost>)> {
        let arrival = |id| (self.states.messages.receiver(id), Event::Receive(id), None);
        let mut events: Vec<_> = network.ids().map(arrival).collect();
        for (member, id) in cluster.members.into_iter().enumerate() {
            let state = self.states.get(id);
            if state.has_pending_write {
                events.push((member, Event::Sync, None));
            }
            if state.leads {
                events.push((member, Event::Wake, Some(Cost::Heartbeat)));
                events.push((member, Event::Write, Some(Cost::Write)));
                let changes = Change::all(self.scope).map(Event::Change);
                events.extend(changes.map(|change| (member, change, Some(Cost::Change))));
            } else {
                events.push((member, Event::Wake, Some(Cost::Timeout(member))));
            }
            events.push((member, Event::Crash, Some(Cost::Crash)));
            events.push((member, Event::Rollback, Some(Cost::Rollback)));
        }
        events
    }

    /// Tries an event at each pace that the budget covers.
    fn try_event(&mut self, from: u32, member: usize, event: Event, budget: Budget) -> Result<(), Stop> {
        let Node { cluster: Cluster { mut members, .. }, network, .. } = self.nodes[from as usize];
        let (before, mut synced) = (members[member], None);
        let paces = [
            (Pace::Synced, None),
            (Pace::Flushed, Some(Cost::SlowSync)),
            (Pace::Unflushed, Some(Cost::Batch)),
        ];
        // As in production, a restarted member gets no input before its first write is durable.
        for (pace, cost) in paces.into_iter().take(if matches!(event, Event::Crash | Event::Rollback) {
            1
        } else {
            paces.len()
        }) {
            let Some(budget) = budget.pay(cost) else { continue };
            let step = Step { event, pace };
            self.last = Some((from, Move { member, step }));
            let (after, sent) = self.states.next(before, step)?;
            // Skip a step that has no effect, or that ends in the same state as the synced step. Such a step
            // would use up budget and reach nothing new.
            let is_idle = after == before && sent == Network::default();
            if !is_idle && synced != Some(after) {
                members[member] = after;
                self.visit(Cluster { members, budget }, network.with(sent))?;
            }
            synced = synced.or(Some(after));
        }
        Ok(())
    }

    /// Checks a state and adds it to the queue, unless it is known.
    fn visit(&mut self, cluster: Cluster, mut network: Network) -> Result<(), Stop> {
        let has_shortcuts = self.has_shortcuts;
        let covers =
            |large: Network, small| if has_shortcuts { large.includes(small) } else { large == small };
        match self.twins.get(&cluster) {
            Some(twins) if twins.iter().any(|twin| covers(self.nodes[*twin as usize].network, network)) => {
                return Ok(());
            }
            Some(_) => {}
            None => check(cluster.members.map(|id| &self.states.get(id).facts)).map_err(Stop::Broken)?,
        }
        if self.nodes.len() >= NODES_MAX {
            return Err(Stop::TooMany("states"));
        }
        if has_shortcuts {
            network = self.echoes(cluster, network).iter().fold(network, |all, (_, sent)| all.with(*sent));
        }
        let distance = self.last.map_or(0, |(from, _)| self.nodes[from as usize].distance + 1);
        let twins = self.twins.entry(cluster).or_default();
        twins.retain(|twin| {
            let twin = &mut self.nodes[*twin as usize];
            let is_smaller = covers(network, twin.network);
            // A node that is closer to the start is still expanded, so that paths stay shortest.
            twin.is_covered = is_smaller && twin.distance == distance;
            !is_smaller
        });
        twins.push(self.nodes.len() as u32);
        self.nodes.push(Node { cluster, network, origin: self.last, distance, is_covered: false });
        Ok(())
    }

    /// Returns each echo whose answers are not yet in the network, together with these answers.
    fn echoes(&mut self, cluster: Cluster, mut network: Network) -> Vec<(Move, Network)> {
        let (mut echoes, mut tried) = (Vec::new(), Network::default());
        while tried != network {
            for id in network.without(tried).ids() {
                tried.insert(id);
                let (member, step) = (self.states.messages.receiver(id), Step::synced(Event::Receive(id)));
                // A step that fails is reported when the search tries it as a move.
                if let Ok((after, sent)) = self.states.next(cluster.members[member], step)
                    && after == cluster.members[member]
                    && !network.includes(sent)
                {
                    echoes.push((Move { member, step }, sent.without(network)));
                    network = network.with(sent);
                }
            }
        }
        echoes
    }

    /// The moves from the start to the violation that stopped the search. No path has fewer moves, apart from
    /// echoes. An echo is included only if a later move needs its answer.
    pub fn path(&mut self) -> Vec<Move> {
        let (mut path, mut needed) = (Vec::new(), Network::default());
        let mut add = |next: Move, needed: &mut Network| {
            if let Event::Receive(id) = next.step.event {
                needed.insert(id);
            }
            path.push(next);
        };
        let mut origin = self.last;
        while let Some((from, last)) = origin {
            add(last, &mut needed);
            let node = self.nodes[from as usize];
            let before_echoes = self.network_after(node.origin);
            for (echo, sent) in self.echoes(node.cluster, before_echoes).into_iter().rev() {
                if needed.without(sent) != needed {
                    add(echo, &mut needed);
                }
            }
            origin = node.origin;
        }
        path.reverse();
        path
    }

    fn network_after(&mut self, origin: Option<(u32, Move)>) -> Network {
        let Some((from, Move { member, step })) = origin else { return Network::default() };
        let Node { cluster, network, .. } = self.nodes[from as usize];
        network.with(self.states.next(cluster.members[member], step).expect("this step has passed before").1)
    }
}
