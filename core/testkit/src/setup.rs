//! The settings of a cluster in a test, and the steps that start one of its members.

use crate::{MemoryStore, disk::SimDisk};
use alloc::{format, string::String, vec, vec::Vec};
use core::time::Duration;
use quorate_core::consensus::{Configuration, Entry, Limits, Payload, Settings};
use quorate_core::machine::{Machine, MachineLimits, MachineSettings};
use quorate_core::member::{self, LogHalf, MemberSettings, StateHalf};
use quorate_core::types::{ClusterId, LogId, LogIndex, MemberId, Now};
use quorate_core::wal::{
    BOOTSTRAP_TERM, Identity, Planner, Recovered, Recovery, WalSettings, bootstrap_entries,
};
use quorate_core::watch::HubLimits;

/// The settings that all members share. A test overrides the fields that it is about.
#[derive(Clone, Debug)]
pub struct Setup {
    /// The id of the cluster.
    pub cluster: ClusterId,
    /// The log of a member with an empty disk.
    pub entries: Vec<Entry>,
    /// The founding members.
    pub configuration: Configuration,
    /// A leader sends ten heartbeats in this time.
    pub election_timeout: Duration,
    /// The layout of the WAL.
    pub wal: WalSettings,
    /// The limits of the consensus actor.
    pub limits: Limits,
    /// The settings of both halves.
    pub member: MemberSettings,
    /// The limits of the state machine.
    pub machine: MachineLimits,
    /// The limits of the watch hub.
    pub hub: HubLimits,
}

impl Setup {
    /// A cluster of voters with the ids from 1 to `count`, and one entry for each.
    pub fn of_voters(count: u64) -> Self {
        let founders: Vec<_> = (1..=count).map(|id| (MemberId(id), peer_urls(id))).collect();
        let (entries, configuration) = bootstrap_entries(&founders);
        Self { entries, ..Self::of(configuration) }
    }

    /// A cluster with any configuration, which is its only entry.
    pub fn of(configuration: Configuration) -> Self {
        let payload = Payload::Configuration { request: None, configuration: configuration.clone() };
        Self {
            cluster: ClusterId(1),
            entries: vec![Entry { id: LogId { term: BOOTSTRAP_TERM, index: LogIndex(1) }, payload }],
            configuration,
            election_timeout: Duration::from_secs(1),
            wal: WalSettings { segment_bytes: 64 << 10, spare_segments: 0 },
            limits: Limits::default(),
            member: MemberSettings::default(),
            machine: MachineLimits::default(),
            hub: HubLimits::default(),
        }
    }

    /// The time between two heartbeats of a leader.
    pub fn heartbeat_interval(&self) -> Duration {
        self.election_timeout / 10
    }

    /// The log of a member's first start.
    pub fn bootstrap(&self, id: u64) -> Recovered {
        let identity = Identity { cluster: self.cluster, member: MemberId(id) };
        Planner::bootstrap(identity, self.entries.clone(), self.wal, seed(id))
    }

    /// The log on a member's disk, or that of a first start if the disk is empty.
    pub fn recover(&self, id: u64, disk: &SimDisk, applied: LogIndex) -> Recovered {
        if disk.bytes() == 0 {
            return self.bootstrap(id);
        }
        disk.recover(Recovery::new(applied, self.wal, seed(id))).expect("the disk has a valid log")
    }

    /// The settings of the consensus actor that continues a log.
    pub fn consensus(&self, log: &Recovered) -> Settings {
        Settings {
            member: log.identity.member,
            incarnation: log.incarnation,
            heartbeat_interval: self.heartbeat_interval(),
            election_timeout: self.election_timeout,
            pre_vote: true,
            advance_first_election: false,
            priority: 1,
            strict_reconfig: true,
            learners_max: 1,
            seed: seed(log.identity.member.0),
            limits: self.limits,
        }
    }

    /// Opens the state machine of the member that owns a log.
    pub fn open_machine(&self, log: &Recovered, store: &MemoryStore) -> Machine<MemoryStore> {
        let settings = MachineSettings {
            member: log.identity.member,
            incarnation: log.incarnation,
            limits: self.machine,
        };
        Machine::open(settings, store.clone()).expect("the store has a valid state")
    }

    /// Opens both halves of a member.
    pub fn open(
        &self,
        log: Recovered,
        machine: Machine<MemoryStore>,
        now: Now,
    ) -> (LogHalf, StateHalf<MemoryStore>) {
        member::open(self.consensus(&log), self.member.clone(), log, self.configuration.clone(), machine, now)
    }
}

/// The addresses of a member in a configuration.
pub fn peer_urls(id: u64) -> Vec<String> {
    vec![format!("http://n{id}")]
}

fn seed(id: u64) -> [u8; 32] {
    [id as u8; 32]
}
