//! A server votes for at most one candidate in a given term, and its term never decreases, also after crashes
//! (Raft §5.2; Figure 2: `currentTerm` and `votedFor` are persistent state, updated before responding).

use super::{CheckResult, Checker};
use quorate_core::types::{MemberId, Term};

#[derive(Debug)]
pub(super) struct VoteOnce {
    /// The term and candidate of the newest vote that was sent, and the newest term in which a vote or an
    /// acknowledgement was sent.
    members: Vec<(Term, Option<MemberId>, Term)>,
}

impl VoteOnce {
    pub(super) fn new(members: usize) -> Self {
        Self { members: vec![(Term(0), None, Term(0)); members] }
    }

    pub(super) fn add_member(&mut self) {
        self.members.push((Term(0), None, Term(0)));
    }

    pub(super) fn granted(&mut self, member: usize, term: Term, to: MemberId) -> CheckResult {
        let (newest, vote, promised) = &mut self.members[member];
        if term == *newest && vote.is_some_and(|first| first != to) {
            return Err((
                Checker::VoteOnce,
                format!(
                    "member {member} voted for both n{} and n{to} in term {term}",
                    vote.unwrap_or_default()
                ),
            ));
        }
        if term < *newest {
            return Err((
                Checker::VoteOnce,
                format!("member {member} voted in term {term} after it had voted in term {newest}"),
            ));
        }
        (*newest, *vote, *promised) = (term, Some(to), term.max(*promised));
        Ok(())
    }

    pub(super) fn promised(&mut self, member: usize, term: Term) {
        let promised = &mut self.members[member].2;
        *promised = term.max(*promised);
    }

    /// A wiped member may restart in an earlier term. Its old vote still counts: a second vote in the same
    /// term shows that other members have wrongly accepted the wiped member.
    pub(super) fn wiped(&mut self, member: usize) {
        self.members[member].2 = Term(0);
    }

    pub(super) fn recovered(&self, member: usize, term: Term) -> CheckResult {
        let promised = self.members[member].2;
        if term >= promised {
            return Ok(());
        }
        Err((
            Checker::VoteOnce,
            format!("member {member} sent messages in term {promised} and restarted in term {term}"),
        ))
    }
}
