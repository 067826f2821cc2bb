//! Compares the responses to operators with the log, and checks promotions.

use crate::checks::check::{Check, ClusterView};
use crate::checks::ensure::ensure;
use crate::clients::event::{CallEvent, ClientEvent};
use crate::clients::operators::{Listed, OrderError, OrderOutcome};
use crate::clients::rpc::decode;
use crate::engine::checker::Checker;
use crate::engine::text::{Text, about};
use crate::member::event::Event;
use crate::member::members::index_of;
use quorate_checker::history::OpId;
use quorate_core::consensus::Configuration;
use quorate_core::types::MemberId;
use quorate_web::proto::etcdserverpb::MemberRemoveRequest;
use std::collections::{BTreeMap, BTreeSet};

/// Tenths of the log that a learner must have for its promotion, as in etcd.
const PROMOTION_TENTHS: u64 = 9;
const NO_QUORUM: [&str; 2] = [
    "etcdserver: re-configuration failed due to not enough started members",
    "etcdserver: unhealthy cluster",
];

#[derive(Debug, Default)]
pub(crate) struct OperatorChecks {
    outcomes: BTreeMap<OpId, OrderOutcome>,
    /// The member that each operation asks to remove, once its request is sent.
    removals: BTreeMap<OpId, Option<MemberId>>,
}

impl Check for OperatorChecks {
    /// A learner may become a voter only once it has most of the log, so that commits need not wait for it.
    fn on_member(&mut self, cluster: &ClusterView, _: usize, event: &Event) {
        let Event::Reconfigured { entry, before } = *event else { return };
        for learner in before.learners.intersection(&cluster.members.configuration.voters) {
            let member = index_of(*learner);
            let has = cluster.logs.durable_committed(member);
            if has.0 * 10 < entry.previous().0 * PROMOTION_TENTHS {
                let text = about!(
                    [member, entry],
                    "entry {entry} promotes {member}, which has only the entries through {has}"
                );
                cluster.verdict.report(Checker::Promotion, text);
            }
        }
    }

    fn on_client(&mut self, cluster: &ClusterView, event: &ClientEvent) {
        match *event {
            ClientEvent::OrderEnded { op, ref outcome } => drop(self.outcomes.insert(op, outcome.clone())),
            ClientEvent::Call { member, op, ref event } => self.check_removal(cluster, member, op, event),
            _ => {}
        }
    }

    fn on_end(&mut self, cluster: &ClusterView) {
        if let Err(text) = self.check_membership_changes(cluster) {
            cluster.verdict.report(Checker::Membership, text);
        }
    }
}

impl OperatorChecks {
    /// Only the removal of a voter can endanger the quorum.
    fn check_removal(&mut self, cluster: &ClusterView, member: usize, op: OpId, event: &CallEvent) {
        match (event, self.removals.get_mut(&op)) {
            (CallEvent::Began { path, .. }, _) if path.ends_with("/MemberRemove") => {
                _ = self.removals.insert(op, None)
            }
            (CallEvent::Began { .. }, _) => _ = self.removals.remove(&op),
            (CallEvent::Sent(request), Some(removed)) => {
                *removed = Some(MemberId(decode::<MemberRemoveRequest>(request.clone()).id))
            }
            (CallEvent::Failed { text, .. }, Some(&mut Some(removed)))
                if NO_QUORUM.contains(&text.as_str()) =>
            {
                let is_founder = removed.0 <= cluster.outline.members as u64;
                if !is_founder
                    && !cluster.logs.configurations().any(|(_, (_, of))| of.voters.contains(&removed))
                {
                    let text = about!(
                        [member, op],
                        "{member} rejects operation {op} with \"{text}\", but it removes n{removed}, which has never been a voter"
                    );
                    cluster.verdict.report(Checker::Errors, text);
                }
            }
            _ => {}
        }
    }

    /// Compares the responses to membership changes with the log: a successful change is in the log once,
    /// with the members that the response listed, and a rejected one is not in the log.
    fn check_membership_changes(&self, cluster: &ClusterView) -> Result<(), Text> {
        let mut logged = BTreeSet::new();
        for (index, (request, configuration)) in cluster.logs.configurations() {
            let Some(op) = request.as_ref().and_then(|request| cluster.proposed.get(request)) else {
                continue;
            };
            ensure!(logged.insert(*op), [op], "change {op} is in the log twice, the second time at {index}");
            let listed = match self.outcomes.get(op) {
                None | Some(Err(OrderError::Unknown)) => continue,
                Some(outcome) => outcome.as_ref().map_err(|error| {
                    about!([op], "change {op} was rejected with {error}, but is in the log at {index}")
                })?,
            };
            let expected = listed_in(&configuration.without_outgoing());
            ensure!(
                *listed == expected,
                [op],
                "change {op} returned {}, but the log has {}",
                words(listed),
                words(&expected)
            );
        }
        let missing = self.outcomes.iter().find(|(op, outcome)| {
            outcome.as_ref().is_ok_and(|listed| !listed.is_empty()) && !logged.contains(op)
        });
        missing.map_or(Ok(()), |(op, _)| Err(about!([op], "change {op} succeeded, but is not in the log")))
    }
}

pub(super) fn listed_in(configuration: &Configuration) -> Listed {
    let urls = configuration.peer_urls.iter();
    urls.map(|(id, urls)| (*id, (urls.clone(), configuration.learners.contains(id)))).collect()
}

pub(super) fn words(members: &Listed) -> String {
    let members = members.iter().map(|(id, (urls, is_learner))| {
        format!("{} n{id} at {}", if *is_learner { "learner" } else { "voter" }, urls.join(" and "))
    });
    members.collect::<Vec<_>>().join(", ")
}
