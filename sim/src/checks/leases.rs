//! Checks leases: passes committed entries and the responses to clients to the checker's model of leases.

use crate::checks::invariants::Checker;
use crate::checks::view::ClusterView;
use crate::engine::clock::{Nanos, SECOND};
use crate::engine::parameters::Parameters;
use crate::faults::schedule::{FaultClass, Schedule};
use crate::recording::text::Text;
use quorate_checker::lease::LeaseOracle;
use quorate_core::command::{AlarmChange, AlarmKind, Command, RequestError};
use quorate_core::kv::lease::LeaseCall;
use quorate_core::member::MemberReply;
use quorate_core::types::{LeaseId, LogIndex, MemberId, Term};
use std::collections::{BTreeMap, BTreeSet};

/// How long after its time to live a lease may still exist.
const SLACK: Nanos = 2 * SECOND;

/// An error has the lease and the reason.
type Finding = Result<(), (i64, String)>;

#[derive(Debug)]
pub(crate) struct LeaseChecks {
    pub(crate) oracle: LeaseOracle,
    /// The entry that granted each existing lease.
    granted: BTreeMap<LeaseId, LogIndex>,
    /// Members with a full state store. While there are any, grants are rejected.
    full: BTreeSet<MemberId>,
    /// The newest term with a leader, and when it was elected.
    pub(crate) promoted: (Term, Nanos),
}

impl LeaseChecks {
    pub fn new(schedule: &Schedule, parameters: &Parameters) -> Self {
        // A state machine that stalls expires no leases in the meantime.
        let slack = SLACK + 2 * parameters.apply_stall;
        Self {
            oracle: LeaseOracle::new(schedule.drift_ppm(), slack),
            granted: BTreeMap::new(),
            full: BTreeSet::new(),
            promoted: (Term(0), 0),
        }
    }

    pub fn on_promoted(&mut self, term: Term, now: Nanos) {
        if term > self.promoted.0 {
            self.promoted = (term, now);
            self.oracle.promoted(now);
        }
    }

    /// Follows an entry from before the recovery of the cluster. The time of its proposal is unknown.
    pub fn inherit(&mut self, index: LogIndex, term: Term, command: &Command) {
        // Ignores violations: here they can only concern times, and the true times are unknown.
        let _ = self.follow(index, term, command, 0);
    }

    fn follow(&mut self, index: LogIndex, term: Term, command: &Command, now: Nanos) -> Finding {
        match command {
            Command::Alarm(AlarmChange { alarm, active }) if alarm.kind == AlarmKind::NoSpace => {
                if *active {
                    self.full.insert(alarm.member);
                } else {
                    self.full.remove(&alarm.member);
                }
            }
            Command::LeaseGrant(grant)
                if self.full.is_empty() && !self.granted.contains_key(&grant.lease) =>
            {
                self.granted.insert(grant.lease, index);
                // A lease from an earlier leader starts again with the election of the new one.
                let begun = if term < self.promoted.0 { self.promoted.1 } else { now };
                self.oracle.granted(grant.lease.0, grant.ttl_s, begun, now);
            }
            Command::LeaseRevoke(revoke) if self.granted.remove(&revoke.lease).is_some() => {
                self.oracle.revoked(revoke.lease.0, now)
            }
            Command::LeaseExpire(expire) if self.granted.get(&expire.lease) == Some(&expire.granted) => {
                self.granted.remove(&expire.lease);
                self.oracle.expired(expire.lease.0, now).map_err(|why| (expire.lease.0, why))?;
            }
            Command::LeaseCheckpoint(checkpoint) => {
                for of in
                    checkpoint.leases.iter().filter(|of| self.granted.get(&of.lease) == Some(&of.granted))
                {
                    self.oracle.checkpointed(of.lease.0, of.remaining_s);
                }
            }
            _ => {}
        }
        Ok(())
    }

    pub fn on_commit(&mut self, cluster: &mut ClusterView, index: LogIndex, term: Term, command: &Command) {
        if matches!(command, Command::LeaseExpire(_))
            && cluster.members.iter().any(|host| host.leads() && host.clock.drift_ppm() != 0)
        {
            cluster.fault_counters.mattered(FaultClass::LeaseDrift);
        }
        let found = self.follow(index, term, command, cluster.now);
        Self::note(cluster, found);
    }

    pub fn check(&mut self, cluster: &mut ClusterView) {
        let found = self.oracle.overdue(cluster.now);
        Self::note(cluster, found);
    }

    pub fn on_call(&mut self, now: Nanos, call: LeaseCall) {
        if let LeaseCall::KeepAlive(lease) = call {
            self.oracle.keepalive_received(lease.0, now);
        }
    }

    pub fn on_answer(
        &mut self,
        cluster: &mut ClusterView,
        call: LeaseCall,
        called: Nanos,
        answer: &Result<MemberReply, RequestError>,
    ) {
        let time = match answer {
            Ok(MemberReply::Lease(time)) => Some(time.map(|time| (time.ttl_s, time.remaining_s))),
            _ => None,
        };
        let oracle = &mut self.oracle;
        let found = match (call, time) {
            (LeaseCall::KeepAlive(lease), time) => {
                let ttl_s = time.map(|time| time.map(|(ttl_s, _)| ttl_s));
                oracle.keepalive_answered(lease.0, called, cluster.now, ttl_s)
            }
            (LeaseCall::TimeToLive(lease), Some(time)) => {
                oracle.time_to_live_answered(lease.0, called, cluster.now, time)
            }
            (LeaseCall::TimeToLive(_), None) => Ok(()),
        };
        let (LeaseCall::KeepAlive(lease) | LeaseCall::TimeToLive(lease)) = call;
        Self::note(cluster, found.map_err(|why| (lease.0, why)));
    }

    fn note(cluster: &mut ClusterView, found: Finding) {
        if let Err((lease, why)) = found {
            cluster.checks.report(Checker::Leases, Text::from(why).with(LeaseId(lease)));
        }
    }
}
