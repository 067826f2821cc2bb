//! The hosts of a run, and which of them the committed log lists as members.

use crate::engine::randomness::Rng;
use crate::member::connections::Connections;
use crate::member::damage::Damage;
use crate::member::flags::Flags;
use crate::member::host::{Member, Process};
use quorate_core::cluster::admission::Channel;
use quorate_core::consensus::Configuration;
use quorate_core::types::{ClusterId, MemberId, Term};
use quorate_core::wal::bootstrap_entries;

pub(crate) const CLUSTER: ClusterId = ClusterId(0x51);

/// Every host that ever existed, by its index.
#[derive(Debug, derive_more::Deref, derive_more::DerefMut)]
pub(crate) struct Members {
    #[deref]
    #[deref_mut]
    hosts: Vec<Member>,
    /// The newest committed configuration.
    pub(crate) configuration: Configuration,
    pub(crate) damage: Damage,
}

impl Members {
    pub fn new(seed: u64, count: usize) -> Self {
        let mut hosts = Vec::from_iter((0..count).map(|index| Member::new(seed, index)));
        hosts.iter_mut().for_each(|host| host.flags = Flags::of_founder(host.id, count));
        Self { hosts, configuration: bootstrap_entries(&founders(count)).1, damage: Damage::default() }
    }

    #[track_caller]
    pub fn process(&self, member: usize) -> &Process {
        self[member].process.as_deref().expect("runs")
    }

    #[track_caller]
    pub fn process_mut(&mut self, member: usize) -> &mut Process {
        self[member].process.as_deref_mut().expect("runs")
    }

    /// Whether the committed log lists it as a member.
    pub fn is_member(&self, member: usize) -> bool {
        self.configuration.contains(self[member].id)
    }

    /// All members, running or not.
    pub fn current(&self) -> Vec<usize> {
        (0..self.len()).filter(|member| self.is_member(*member)).collect()
    }

    pub fn voters(&self) -> Vec<usize> {
        self.current().into_iter().filter(|member| self.configuration.is_voter(self[*member].id)).collect()
    }

    /// Running processes of current members.
    pub fn alive(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.len()).filter(|member| self[*member].process.is_some() && self.is_member(*member))
    }

    /// The other running members that have all their data.
    pub fn healthy_besides(&self, member: usize) -> impl Iterator<Item = usize> + '_ {
        self.alive()
            .filter(move |other| *other != member && self[*other].is_intact() && self[*other].has_state())
    }

    pub fn pick_alive(&self, rng: &mut Rng) -> Option<usize> {
        self.alive().nth(rng.below(self.alive().count() as u64) as usize)
    }

    /// Whether the member runs with the newest committed configuration.
    pub fn agrees(&self, member: usize) -> bool {
        let process = self[member].process.as_ref();
        process.is_some_and(|run| *run.log.consensus().configuration() == self.configuration)
    }

    /// The running member that leads in the newest term.
    pub fn leader(&self) -> Option<usize> {
        let term = |member: &usize| self.process(*member).log.status().term;
        self.alive().filter(|member| self[*member].leads()).max_by_key(term)
    }

    pub fn max_term(&self) -> Term {
        self.alive().map(|member| self.process(member).log.status().term).max().unwrap_or_default()
    }

    pub fn connections(&self, member: usize) -> Option<&Connections> {
        self[member].process.as_ref().map(|process| &process.connections)
    }

    /// Whether the current processes of both members have accepted a connection in this direction.
    pub fn is_connected(&self, from: usize, to: usize, channel: Channel) -> bool {
        let (Some(sender), Some(receiver)) = (self.connections(from), self.connections(to)) else {
            return false;
        };
        sender.open.get(&(receiver.identity.member, channel)) == Some(&(to, receiver.identity.process))
            && receiver
                .accepted
                .get(&(from, channel))
                .is_some_and(|peer| peer.process == sender.identity.process)
    }

    /// The host to which a running member has a connection for this peer.
    pub fn connected_to(&self, member: usize, peer: MemberId, channel: Channel) -> Option<usize> {
        let &(to, _) = self.process(member).connections.open.get(&(peer, channel))?;
        self.is_connected(member, to, channel).then_some(to)
    }

    /// The host with a process that listens at one of these URLs.
    pub fn listening_at<'a>(&self, mut urls: impl Iterator<Item = &'a String>) -> Option<usize> {
        let listens =
            |host: &Member, url| (host.is_open() || host.starting.is_some()) && host.urls().contains(url);
        urls.find_map(|url| self.iter().position(|host| listens(host, url)))
    }

    pub fn knows_address(&self, member: usize, other: usize) -> bool {
        let (id, there) = (self[other].id, self[other].urls());
        self.connections(member).is_some_and(|known| known.addresses.of(id).any(|url| there.contains(url)))
    }

    /// Whether a kill now can have an effect.
    pub fn is_busy(&self, member: usize) -> bool {
        let host = &self[member];
        host.leads()
            || host.process.as_ref().is_some_and(|process| !process.writes.is_empty() || host.disk.is_dirty())
    }
}

pub(crate) fn index_of(member: MemberId) -> usize {
    usize::try_from(member.0 - 1).expect("small")
}

/// The peer URLs of a member after the given number of moves.
pub(crate) fn peer_urls(member: MemberId, moves: u64) -> Vec<String> {
    vec![format!("http://n{member}.{moves}:2380")]
}

pub(crate) fn founders(members: usize) -> Vec<(MemberId, Vec<String>)> {
    (1..=members as u64).map(|id| (MemberId(id), peer_urls(MemberId(id), 0))).collect()
}
