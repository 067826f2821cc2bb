# As it happened: With five members and syncs of 2 s, three became candidates before the first request for votes had
# left. Together they were a quorum for the next pre-vote, so no term waited for the two slow voters.
harm: A member campaigns while the rival that has its pre-vote still writes its vote, so the vote splits in each term.
changes:
  - file: core/src/consensus/election.rs
    old: self.election_at.max(self.now + 2 * self.sync_time())
    new: self.election_at.max(self.now)
