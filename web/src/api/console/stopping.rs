//! Whether the cluster keeps its quorum if an operator stops a member.

use crate::observe::observations::{json::HexId, reports::Gathered};
use quorate_core::consensus::ShortageKind;
use quorate_core::types::{MemberId, entry::Configuration};
use serde::Serialize;

/// A member that lags more than this many entries behind the leader's commit index is not ready. Reports
/// are taken at slightly different times, so a member of a busy cluster always seems a little behind.
const LAG_ENTRIES_MAX: u64 = 5_000;

#[derive(PartialEq, Eq, Debug, Serialize)]
pub(super) struct Verdict {
    is_safe: bool,
    reason: String,
}

/// The members with their reports.
pub(super) struct Health<'a> {
    pub configuration: &'a Configuration,
    pub reports: &'a Gathered,
    /// The member that serves the request.
    pub asked: MemberId,
    pub name: &'a dyn Fn(MemberId) -> String,
}

impl Health<'_> {
    /// The member that reports itself as leader in the highest term, with its commit index.
    pub fn leader(&self) -> Option<(MemberId, u64)> {
        let answered = self.reports.iter().filter_map(|(id, report)| Some((*id, report.as_ref().ok()?)));
        let leaders = answered.filter(|(id, report)| report.leader == Some(HexId(*id)));
        leaders.max_by_key(|(_, report)| report.term).map(|(id, report)| (id, report.commit_index))
    }

    pub fn may_stop(&self, member: MemberId) -> Verdict {
        let Configuration { voters, outgoing, .. } = self.configuration;
        let verdict = |is_safe, reason: &str| Verdict { is_safe, reason: reason.into() };
        // The member may be alive, and only cut off from the member that asks.
        if !self.reports.get(&member).is_some_and(Result::is_ok) {
            return verdict(false, "This member does not answer, so its state is unknown.");
        }
        if !outgoing.is_empty() {
            return verdict(false, "The voters are changing. Wait until the change has ended.");
        }
        let Some((leader, commit_index)) = self.leader() else {
            return verdict(false, "No leader answers. Stop no member until one does.");
        };
        if let Some(problem) = self.problem(self.asked, leader, commit_index) {
            return verdict(false, &format!("{} {problem}. Ask another member.", (self.name)(self.asked)));
        }
        if !voters.contains(&member) {
            return verdict(true, "A learner does not count for the majority.");
        }
        let others = voters.iter().copied().filter(|id| *id != member);
        let problem = |id| Some(format!(" {} {}.", (self.name)(id), self.problem(id, leader, commit_index)?));
        let problems: Vec<String> = others.clone().filter_map(problem).collect();
        let left = voters.len() - 1 - problems.len();
        let needed = voters.len() / 2 + 1;
        let mut reason =
            format!("Without it, {left} of {} voters are ready; the cluster needs {needed}.", voters.len());
        reason.extend(problems);
        if left >= needed && member == leader {
            let ready = others.filter(|id| self.problem(*id, leader, commit_index).is_none());
            let votes =
                |id| ready.clone().filter(|voter| *voter == id || self.is_connected(id, *voter)).count();
            if ready.clone().all(|id| votes(id) < needed) {
                return verdict(
                    false,
                    "The other voters are not connected, so they could not elect a leader.",
                );
            }
            reason += " The leader hands over before it stops.";
        }
        Verdict { is_safe: left >= needed, reason }
    }

    fn is_connected(&self, one: MemberId, other: MemberId) -> bool {
        let report = |member| self.reports.get(&member)?.as_ref().ok();
        let reaches =
            |from, to| report(from).is_some_and(|report| report.connected_peers.contains(&HexId(to)));
        reaches(one, other) && reaches(other, one)
    }

    /// The reason why the cluster cannot count on a voter.
    fn problem(&self, member: MemberId, leader: MemberId, commit_index: u64) -> Option<&'static str> {
        match self.reports.get(&member) {
            None | Some(Err(_)) => Some("does not answer"),
            Some(Ok(report)) if report.is_diverged => Some("is being repaired"),
            Some(Ok(report))
                if report.symptoms.shortage.is_some_and(|of| of.kind >= ShortageKind::BelowReserve) =>
            {
                Some("has a nearly full disk")
            }
            Some(Ok(report)) if report.symptoms.disk_hangs() => Some("has a disk that hangs"),
            Some(Ok(report)) if report.leader != Some(HexId(leader)) => Some("does not follow the leader"),
            Some(Ok(report)) => (commit_index.saturating_sub(report.applied_index) > LAG_ENTRIES_MAX)
                .then_some("is far behind"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observe::observations::reports::Report;

    /// Asks about `member` of three voters and the learner 4. Member 1 leads; `change` alters member 3.
    fn verdict(member: u64, change: impl Fn(Report) -> Result<Report, String>) -> (bool, String) {
        let leader = Some(HexId(MemberId(1)));
        let connected_peers = (1..=4).map(|id| HexId(MemberId(id))).collect();
        let healthy = Report {
            leader,
            connected_peers,
            commit_index: 9_000,
            applied_index: 9_000,
            ..Report::default()
        };
        let mut reports: Gathered = (1..=4).map(|id| (MemberId(id), Ok(healthy.clone()))).collect();
        reports.insert(MemberId(3), change(healthy));
        let configuration = Configuration {
            voters: (1..=3).map(MemberId).collect(),
            learners: [MemberId(4)].into(),
            ..Configuration::default()
        };
        let health = Health {
            configuration: &configuration,
            reports: &reports,
            asked: MemberId(1),
            name: &|id| format!("m{id}"),
        };
        let Verdict { is_safe, reason } = health.may_stop(MemberId(member));
        (is_safe, reason)
    }

    #[test]
    fn a_member_may_stop_if_a_healthy_majority_remains() {
        assert_eq!(
            verdict(2, Ok),
            (true, "Without it, 2 of 3 voters are ready; the cluster needs 2.".into())
        );
        assert!(verdict(1, Ok).1.ends_with("The leader hands over before it stops."));
        assert!(verdict(4, |_| Err("refused".into())).0, "a learner");
    }

    #[test]
    fn a_member_that_does_not_answer_is_never_safe_to_stop() {
        assert!(!verdict(3, |_| Err("refused".into())).0);
    }

    #[test]
    fn the_leader_may_not_stop_if_the_others_cannot_reach_each_other() {
        let cut = |report| Ok(Report { connected_peers: vec![HexId(MemberId(1))], ..report });
        assert_eq!([verdict(1, cut).0, verdict(2, cut).0], [false, true]);
    }

    #[test]
    fn an_unhealthy_voter_does_not_count() {
        let rejected = |problem| {
            (false, format!("Without it, 1 of 3 voters are ready; the cluster needs 2. m3 {problem}."))
        };
        assert_eq!(verdict(2, |_| Err("refused".into())), rejected("does not answer"));
        let hang = |mut report: Report| {
            report.symptoms.stalled_ms = 4_000;
            Ok(report)
        };
        assert_eq!(verdict(2, hang), rejected("has a disk that hangs"));
        assert_eq!(
            verdict(2, |report| Ok(Report { applied_index: 3_999, ..report })),
            rejected("is far behind")
        );
        assert_eq!(
            verdict(2, |report| Ok(Report { leader: None, ..report })),
            rejected("does not follow the leader")
        );
        assert_eq!(
            verdict(2, |report| Ok(Report { is_diverged: true, ..report })),
            rejected("is being repaired")
        );
    }
}
