harm: A member that lags leads with the vote of an old copy, although it knows of a later commit.
test: exploration
changes:
  - file: core/src/consensus/election.rs
    after: match quorum::vote_result(self.shared.membership.current(), votes) { VoteResult::Won if
    old: self.shared.has_known_commits(self.last())
    new: 'true'
  - file: core/src/consensus/election.rs
    after: VoteResult::Open => {} VoteResult::Won if
    old: self.shared.has_known_commits(self.last())
    new: 'true'
