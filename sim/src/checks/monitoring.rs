//! Checks the responses to `MemberList`, `Status` and `HashKV`.

use crate::checks::check::{Check, ClusterView};
use crate::checks::ensure::ensure;
use crate::checks::operators::{listed_in, words};
use crate::clients::event::{CallEvent, ClientEvent};
use crate::clients::operators::listed;
use crate::clients::rpc::decode;
use crate::engine::checker::Checker;
use crate::engine::text::Text;
use bytes::Bytes;
use quorate_checker::history::OpId;
use quorate_core::types::LogIndex;
use quorate_web::proto::etcdserverpb as pb;
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct MonitoringChecks {
    calls: BTreeMap<OpId, Call>,
    /// The first hash for each compact revision and revision, and its member.
    hashes: BTreeMap<(i64, i64), (u32, usize)>,
}

#[derive(Debug)]
struct Call {
    method: &'static str,
    request: Bytes,
    /// The applied index of the member, and the end of the committed log, when the call began.
    applied: LogIndex,
    committed: LogIndex,
    was_rotten: bool,
}

impl Check for MonitoringChecks {
    fn on_client(&mut self, cluster: &ClusterView, event: &ClientEvent) {
        let &ClientEvent::Call { member, op, ref event } = event else { return };
        let host = &cluster.members[member];
        let Some(process) = host.process.as_ref().filter(|_| !host.left_behind && !host.diverged) else {
            return;
        };
        let applied = process.view.applied().index;
        match event {
            CallEvent::Began { path, .. } => {
                if let Some(method) =
                    ["/MemberList", "/Status", "/HashKV"].into_iter().find(|of| path.ends_with(of))
                {
                    let committed = cluster.logs.committed();
                    let was_rotten = cluster.members.may_be_rotten(member);
                    self.calls
                        .insert(op, Call { method, request: Bytes::new(), applied, committed, was_rotten });
                }
            }
            CallEvent::Sent(request) => {
                self.calls.entry(op).and_modify(|call| call.request = request.clone());
            }
            CallEvent::Failed { .. } => drop(self.calls.remove(&op)),
            CallEvent::Received(response) => {
                let Some(call) = self.calls.remove(&op) else { return };
                let result = match call.method {
                    "/MemberList" => check_members(cluster, member, &call, applied, decode(response.clone())),
                    "/Status" => check_status(cluster, member, applied, &decode(response.clone())),
                    _ if call.was_rotten || cluster.members.may_be_rotten(member) => Ok(()),
                    _ => self.check_hash(member, &call, &decode(response.clone())),
                };
                if let Err(text) = result {
                    cluster.verdict.report(Checker::Responses, text.with(op));
                }
            }
            _ => {}
        }
    }
}

impl MonitoringChecks {
    fn check_hash(&mut self, member: usize, call: &Call, response: &pb::HashKvResponse) -> Result<(), Text> {
        let pb::HashKvResponse { hash, compact_revision, hash_revision: revision, .. } = *response;
        let asked = decode::<pb::HashKvRequest>(call.request.clone()).revision;
        ensure!(
            [0, revision].contains(&asked),
            [member],
            "{member} hashes revision {revision} instead of {asked}"
        );
        let (first, other) = *self.hashes.entry((compact_revision, revision)).or_insert((hash, member));
        ensure!(
            hash == first,
            [member, other],
            "{member} and {other} return different hashes for the revisions {compact_revision} to {revision}"
        );
        Ok(())
    }
}

/// The list must be a committed configuration that was current during the call.
fn check_members(
    cluster: &ClusterView,
    member: usize,
    call: &Call,
    until: LogIndex,
    response: pb::MemberListResponse,
) -> Result<(), Text> {
    let is_linearizable = decode::<pb::MemberListRequest>(call.request.clone()).linearizable;
    let since = if is_linearizable { call.committed } else { call.applied };
    let members = listed(response.members);
    let mut is_known = false;
    let newest_first = cluster.logs.configurations().filter(|(index, _)| *index <= since.max(until));
    for (index, (_, configuration)) in newest_first {
        is_known |=
            [configuration, &configuration.without_outgoing()].iter().any(|of| listed_in(of) == members);
        if index <= since {
            break;
        }
    }
    ensure!(
        is_known,
        [member],
        "{member} lists {}, which were not the members at any entry from {since} to {until}",
        words(&members)
    );
    Ok(())
}

fn check_status(
    cluster: &ClusterView,
    member: usize,
    applied: LogIndex,
    status: &pb::StatusResponse,
) -> Result<(), Text> {
    let raft = cluster.members.process(member).log.status();
    let header = status.header.unwrap_or_default();
    let revision = cluster.members.process(member).view.revision().0;
    for (field, shown, expected) in [
        ("member id", header.member_id, cluster.members[member].id.0),
        ("revision", header.revision.cast_unsigned(), revision.cast_unsigned()),
        ("term", status.raft_term, raft.term.0),
        ("leader", status.leader, raft.leader.map_or(0, |leader| leader.0)),
        ("commit index", status.raft_index, raft.committed.max(applied).0),
        ("applied index", status.raft_applied_index, applied.0),
        ("learner flag", status.is_learner.into(), raft.is_learner.into()),
    ] {
        ensure!(
            shown == expected,
            [member],
            "the status of {member} has the {field} {shown} instead of {expected}"
        );
    }
    Ok(())
}
