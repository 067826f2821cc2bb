//! Checks leases: passes committed entries and the responses to clients to the checker's model of leases.

use crate::checks::invariants::Checker;
use crate::engine::clock::{Nanos, SECOND};
use crate::engine::parameters::Parameters;
use crate::engine::world::World;
use crate::faults::schedule::{FaultClass, Schedule};
use quorate_checker::lease::LeaseOracle;
use quorate_core::command::{AlarmChange, AlarmKind, Command, RequestError};
use quorate_core::kv::lease::LeaseCall;
use quorate_core::member::MemberReply;
use quorate_core::types::{LeaseId, LogIndex, MemberId, Term};
use std::collections::{BTreeMap, BTreeSet};

/// How long after its time to live a lease may still exist.
const SLACK: Nanos = 2 * SECOND;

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
    pub(crate) fn new(schedule: &Schedule, parameters: &Parameters) -> Self {
        // A state machine that stalls expires no leases in the meantime.
        let slack = SLACK + 2 * parameters.apply_stall;
        Self {
            oracle: LeaseOracle::new(schedule.drift_ppm(), slack),
            granted: BTreeMap::new(),
            full: BTreeSet::new(),
            promoted: (Term(0), 0),
        }
    }

    pub(crate) fn on_promoted(&mut self, term: Term, now: Nanos) {
        if term > self.promoted.0 {
            self.promoted = (term, now);
            self.oracle.promoted(now);
        }
    }

    /// Follows an entry from before the recovery of the cluster. The time of its proposal is unknown.
    pub(crate) fn inherit(&mut self, index: LogIndex, term: Term, command: &Command) {
        // Ignores violations: here they can only concern times, and the true times are unknown.
        let _ = self.on_committed(index, term, command, 0);
    }

    fn on_committed(
        &mut self,
        index: LogIndex,
        term: Term,
        command: &Command,
        now: Nanos,
    ) -> Result<(), String> {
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
                self.oracle.expired(expire.lease.0, now)?;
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
}

impl World {
    pub(crate) fn on_committed_for_leases(&mut self, index: LogIndex, term: Term, command: &Command) {
        if matches!(command, Command::LeaseExpire(_))
            && self.members.iter().any(|host| host.leads() && host.clock.drift_ppm() != 0)
        {
            self.fault_counters.mattered(FaultClass::LeaseDrift);
        }
        let found = self.leases.on_committed(index, term, command, self.now);
        self.note_lease(found);
    }

    pub(crate) fn check_leases(&mut self) {
        let found = self.leases.oracle.overdue(self.now);
        self.note_lease(found);
    }

    pub(crate) fn on_lease_call(&mut self, call: LeaseCall) {
        if let LeaseCall::KeepAlive(lease) = call {
            self.leases.oracle.keepalive_received(lease.0, self.now);
        }
    }

    pub(crate) fn on_lease_answer(
        &mut self,
        call: LeaseCall,
        called: Nanos,
        answer: &Result<MemberReply, RequestError>,
    ) {
        let time = match answer {
            Ok(MemberReply::Lease(time)) => Some(time.map(|time| (time.ttl_s, time.remaining_s))),
            _ => None,
        };
        let oracle = &mut self.leases.oracle;
        let found = match (call, time) {
            (LeaseCall::KeepAlive(lease), time) => oracle.keepalive_answered(
                lease.0,
                called,
                self.now,
                time.map(|time| time.map(|(ttl_s, _)| ttl_s)),
            ),
            (LeaseCall::TimeToLive(lease), Some(time)) => {
                oracle.time_to_live_answered(lease.0, called, self.now, time)
            }
            (LeaseCall::TimeToLive(_), None) => Ok(()),
        };
        self.note_lease(found);
    }

    /// The member that received the call has ended.
    pub(crate) fn on_lease_call_lost(&mut self, call: LeaseCall, called: Nanos) {
        if let LeaseCall::KeepAlive(lease) = call {
            let found = self.leases.oracle.keepalive_answered(lease.0, called, self.now, None);
            self.note_lease(found);
        }
    }

    fn note_lease(&mut self, found: Result<(), String>) {
        if let Err(text) = found {
            self.checks.report(Checker::Leases, || text);
        }
    }
}
