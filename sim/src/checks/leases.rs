//! Checks leases: passes committed entries and the responses to clients to the checker's model of leases.

use crate::checks::alarms::Alarms;
use crate::checks::check::{Check, ClusterView, Committed};
use crate::clients::event::ClientEvent;
use crate::engine::checker::Checker;
use crate::engine::clock::{Nanos, SECOND};
use crate::engine::counters::FaultClass;
use crate::engine::text::{Text, about};
use crate::member::event::Event;
use crate::member::world::World;
use crate::setting::phase::Phase;
use quorate_checker::history::{Outcome, Request, Response};
use quorate_checker::lease::LeaseOracle;
use quorate_core::command::{AlarmKind, Command};
use quorate_core::consensus::Role;
use quorate_core::kv::lease::LeaseCall;
use quorate_core::member::{self, Body, LocalRequestId, LogEffect, LogInput, MemberEvent, MemberReply};
use quorate_core::types::{LeaseId, LogIndex, Term};
use std::collections::BTreeMap;

/// How long after its time to live a lease may still exist.
const SLACK: Nanos = 2 * SECOND;

/// An error has the lease and the reason.
type Finding = Result<(), (i64, String)>;

#[derive(Debug)]
pub(crate) struct LeaseChecks {
    oracle: LeaseOracle,
    /// The entry that granted each existing lease.
    granted: BTreeMap<LeaseId, LogIndex>,
    /// During NOSPACE, grants are rejected.
    alarms: Alarms,
    /// The calls that each member has not answered yet, and when they arrived.
    calls: BTreeMap<(usize, LocalRequestId), (LeaseCall, Nanos)>,
    /// The oracle has only entries from before the recovery from a lost quorum.
    has_inherited: bool,
}

impl Check for LeaseChecks {
    /// A member may renew a lease after its client has left, so the oracle needs the calls of members, too.
    fn on_member(&mut self, cluster: &ClusterView, member: usize, event: &Event) {
        match *event {
            Event::Started { .. } if std::mem::take(&mut self.has_inherited) => {
                self.oracle.restarted(cluster.now)
            }
            Event::LogEffect(&LogEffect::Event(MemberEvent::RoleChanged {
                term,
                role: Role::Leader,
                ..
            })) if term > cluster.newest_leader.0 => self.oracle.promoted(cluster.now),
            Event::LogStep {
                input: Some(&LogInput::Client(member::Request { local_id, body: Body::Lease(call), .. })),
                ..
            } => {
                self.calls.insert((member, local_id), (call, cluster.now));
                if let LeaseCall::KeepAlive(lease) = call {
                    self.oracle.keepalive_received(lease.0, cluster.now);
                }
            }
            Event::Answered { local_id, answer, .. } => {
                let Some((call, called)) = self.calls.remove(&(member, local_id)) else { return };
                let time = match answer {
                    Ok(MemberReply::Lease(time)) => Some(time.map(|time| (time.ttl_s, time.remaining_s))),
                    _ => None,
                };
                self.on_answer(cluster, call, called, time);
            }
            Event::Died { .. } => {
                let open: Vec<_> = self.calls.extract_if(.., |(at, _), _| *at == member).collect();
                for (_, (call, called)) in open {
                    self.on_answer(cluster, call, called, None);
                }
            }
            _ => {}
        }
    }

    fn on_client(&mut self, cluster: &ClusterView, event: &ClientEvent) {
        let ClientEvent::Returned {
            invoked,
            request,
            outcome: Outcome::Ok { response: Response::LeaseTime { seconds } },
            ..
        } = event
        else {
            return;
        };
        let call = match *request {
            Request::LeaseKeepAlive { lease } => {
                self.oracle.keepalive_received(lease, *invoked);
                LeaseCall::KeepAlive(LeaseId(lease))
            }
            Request::LeaseTimeToLive { lease } => LeaseCall::TimeToLive(LeaseId(lease)),
            _ => unreachable!("no other request returns a time to live"),
        };
        self.on_answer(cluster, call, *invoked, Some(*seconds));
    }

    fn on_commit(&mut self, cluster: &ClusterView, entry: &Committed) {
        if entry.is_inherited {
            // A violation here could only concern times, and the true times are unknown.
            let _ = self.follow(entry, cluster.newest_leader, 0);
            self.has_inherited = true;
            return;
        }
        let drifts = || cluster.members.iter().any(|host| host.leads() && host.clock.drift_ppm() != 0);
        cluster.fault_counters.mattered_if(
            FaultClass::LeaseDrift,
            matches!(entry.command, Command::LeaseExpire(_)) && drifts(),
        );
        Self::note(cluster, self.follow(entry, cluster.newest_leader, cluster.now));
    }

    fn on_phase(&mut self, cluster: &ClusterView, phase: Phase) {
        match phase {
            Phase::Alive => self.oracle.healed(cluster.now),
            Phase::Converging => Self::note(cluster, self.oracle.overdue(cluster.now)),
            _ => {}
        }
    }

    fn unfinished(&self, _: &ClusterView) -> Option<Text> {
        self.granted.keys().next().map(|lease| about!([lease], "lease {lease} has not expired"))
    }
}

impl LeaseChecks {
    pub fn new(world: &World) -> Self {
        // A state machine that stalls expires no leases in the meantime.
        let slack = SLACK + world.parameters.lateness();
        Self {
            oracle: LeaseOracle::new(world.outline.drift_ppm, slack),
            granted: BTreeMap::new(),
            alarms: Alarms::default(),
            calls: BTreeMap::new(),
            has_inherited: false,
        }
    }

    fn follow(&mut self, entry: &Committed, (leader_term, elected): (Term, Nanos), now: Nanos) -> Finding {
        let Committed { index, term, .. } = *entry;
        match &entry.command {
            Command::Alarm(change) => self.alarms.apply(*change),
            Command::LeaseGrant(grant)
                if !self.alarms.is_raised(AlarmKind::NoSpace) && !self.granted.contains_key(&grant.lease) =>
            {
                self.granted.insert(grant.lease, index);
                // A lease from an earlier leader starts again with the election of the new one.
                let begun = if term < leader_term { elected } else { now };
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

    /// `time`: the granted and the remaining seconds of a lease that exists. The outer `None`: there is no response.
    fn on_answer(
        &mut self,
        cluster: &ClusterView,
        call: LeaseCall,
        called: Nanos,
        time: Option<Option<(i64, i64)>>,
    ) {
        let found = match (call, time) {
            (LeaseCall::KeepAlive(lease), time) => {
                let ttl_s = time.map(|time| time.map(|(ttl_s, _)| ttl_s));
                self.oracle.keepalive_answered(lease.0, called, cluster.now, ttl_s)
            }
            (LeaseCall::TimeToLive(lease), Some(time)) => {
                self.oracle.time_to_live_answered(lease.0, called, cluster.now, time)
            }
            (LeaseCall::TimeToLive(_), None) => Ok(()),
        };
        let (LeaseCall::KeepAlive(lease) | LeaseCall::TimeToLive(lease)) = call;
        Self::note(cluster, found.map_err(|why| (lease.0, why)));
    }

    fn note(cluster: &ClusterView, found: Finding) {
        if let Err((lease, why)) = found {
            cluster.verdict.report(Checker::Leases, Text::from(why).with(LeaseId(lease)));
        }
    }
}
