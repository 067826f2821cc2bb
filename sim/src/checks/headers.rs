//! The header of each response names the member that has sent it, and no term that the member has not reached.

use crate::checks::check::{Check, ClusterView};
use crate::clients::event::{CallEvent, ClientEvent};
use crate::engine::checker::Checker;
use crate::engine::text::about;

#[derive(Debug)]
pub(crate) struct HeaderCheck;

impl Check for HeaderCheck {
    fn on_client(&mut self, cluster: &ClusterView, event: &ClientEvent) {
        let ClientEvent::Call { member, op, event: CallEvent::Header(header) } = *event else { return };
        let status = cluster.members.process(member).log.status();
        let wrong = match header {
            None => "no header",
            Some(of) if of.cluster_id == 0 || of.member_id != status.member.0 => "a wrong id in its header",
            Some(of) if of.raft_term > status.term.0 => "a term that the member has not reached",
            Some(_) => return,
        };
        let text = about!([member, op], "the response of {member} to operation {op} has {wrong}");
        cluster.verdict.report(Checker::Responses, text);
    }
}
