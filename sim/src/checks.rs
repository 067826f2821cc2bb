//! Checks: they read the events of members and clients, and the recorded history at the end of a run.
//!
//! A new check is a file with a type that implements [`Check`], and a line in [`all`].

pub mod alarms;
pub mod auth;
pub mod capacity;
pub mod check;
pub mod cluster_time;
pub mod compaction;
pub mod counters;
pub mod digests;
pub mod effort;
pub mod ensure;
pub mod errors;
pub mod headers;
pub mod health;
pub mod history;
pub mod inspection;
pub mod invariants;
pub mod leases;
pub mod lineage;
pub mod locks;
pub mod monitoring;
pub mod operators;
pub mod power_cut;
pub mod prefix_quotas;
pub mod progress;
pub mod quota;
pub mod rebuild;
pub mod recovered;
pub mod repair;
pub mod retention;
pub mod steps;
pub mod v2;
pub mod v2_expiry;

use crate::clients::event::ClientEvent;
use crate::engine::text::Text;
use crate::member::event::Event;
use crate::member::host::Half;
use crate::member::world::World;
use crate::setting::phase::Phase;
use auth::AuthChecks;
use check::{Check, ClusterView, Committed};
use invariants::Invariants;
use quorate_core::command::{Command, Header, decode_with_header};
use quorate_core::types::{LogIndex, RequestId, Revision};

fn all(world: &World) -> Vec<Box<dyn Check>> {
    if world.has_stories() {
        return vec![Box::new(capacity::CapacityCheck), Box::new(lineage::LineageCheck)];
    }
    vec![
        Box::<cluster_time::ClusterTimeCheck>::default(),
        Box::<compaction::CompactionCheck>::default(),
        Box::<digests::DigestChecks>::default(),
        Box::<effort::EffortChecks>::default(),
        Box::<errors::ErrorChecks>::default(),
        Box::new(headers::HeaderCheck),
        Box::new(health::HealthChecks),
        Box::new(leases::LeaseChecks::new(world)),
        Box::<locks::LockChecks>::default(),
        Box::<monitoring::MonitoringChecks>::default(),
        Box::<operators::OperatorChecks>::default(),
        Box::<power_cut::PowerCutCheck>::default(),
        Box::<prefix_quotas::PrefixQuotaCheck>::default(),
        Box::<progress::ProgressChecks>::default(),
        Box::<quota::QuotaCheck>::default(),
        Box::<rebuild::RebuildChecks>::default(),
        Box::<repair::RepairChecks>::default(),
        Box::new(retention::RetentionChecks::new(&world.outline)),
        Box::<steps::Steps>::default(),
        Box::new(v2_expiry::V2ExpiryCheck),
    ]
}

/// Passes each event to all checks. Two come first, because they tell the others what is committed and allowed.
pub(crate) struct Checks {
    pub logs: Invariants,
    pub auth: AuthChecks,
    pub others: Vec<Box<dyn Check>>,
    /// The committed log has been passed on through this index.
    followed: LogIndex,
    /// After a lost quorum: the survivor until its first start, and the end of its old log.
    pub inheritance: Option<(usize, LogIndex)>,
    /// Committed compactions that no client has requested, until the run adds them to the history.
    pub auto_compactions: Vec<(RequestId, Revision)>,
}

impl Checks {
    pub fn new(world: &World) -> Self {
        Self {
            logs: Invariants::new(world.verdict.clone()),
            auth: AuthChecks::new(),
            others: all(world),
            followed: LogIndex(0),
            inheritance: None,
            auto_compactions: Vec::new(),
        }
    }

    pub fn on_member(&mut self, world: &World, member: usize, event: &Event) {
        if world.has_stories() {
            let cluster = ClusterView { world, logs: &self.logs };
            return self.others.iter_mut().for_each(|check| check.on_member(&cluster, member, event));
        }
        self.logs.on_member(world, member, event);
        match *event {
            Event::Started { .. } => {
                if let Some((_, end)) = self.inheritance.take_if(|(survivor, _)| *survivor == member) {
                    self.logs.inherit(member, end);
                    self.follow_log(world, true);
                }
            }
            Event::Turn { half: Half::Log, .. } => self.follow_log(world, false),
            Event::Applied { index, refused } => {
                self.auth.on_decided(index, refused);
                self.follow_log(world, false);
            }
            _ => {}
        }
        self.each(world, |check, cluster| check.on_member(cluster, member, event));
    }

    pub fn on_client(&mut self, world: &World, event: &ClientEvent) {
        self.each(world, |check, cluster| check.on_client(cluster, event));
    }

    pub fn on_phase(&mut self, world: &World, phase: Phase) {
        self.each(world, |check, cluster| check.on_phase(cluster, phase));
    }

    pub fn unfinished(&self, world: &World) -> Option<Text> {
        self.others.iter().find_map(|check| check.unfinished(&ClusterView { world, logs: &self.logs }))
    }

    pub fn on_end(&mut self, world: &World) {
        self.each(world, |check, cluster| check.on_end(cluster));
    }

    fn each(&mut self, world: &World, mut call: impl FnMut(&mut dyn Check, &ClusterView)) {
        let cluster = ClusterView { world, logs: &self.logs };
        call(&mut self.auth, &cluster);
        self.others.iter_mut().for_each(|check| call(check.as_mut(), &cluster));
    }

    /// Passes on the newly committed commands.
    fn follow_log(&mut self, world: &World, is_inherited: bool) {
        while self.followed < self.logs.committed() {
            let index = self.followed.next();
            let decoded = self
                .logs
                .committed_command(index)
                .and_then(|(term, request, bytes)| Some((term, request, decode_with_header(bytes).ok()?)));
            if let Some((term, request, (command, Header { time, caller }))) = decoded {
                if !is_inherited && self.auth.is_undecided(index, caller, &command) {
                    return;
                }
                if self.auth.follow(&world.outline, index, caller, &command) {
                    self.on_commit(world, &Committed { index, term, request, time, command, is_inherited });
                }
            }
            self.followed = index;
        }
    }

    fn on_commit(&mut self, world: &World, entry: &Committed) {
        if let Command::Compact(compact) = &entry.command
            && !world.proposed.contains_key(&entry.request)
        {
            self.auto_compactions.push((entry.request, compact.revision));
        }
        self.each(world, |check, cluster| check.on_commit(cluster, entry));
    }
}
