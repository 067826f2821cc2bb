harm: A learner campaigns like a voter.
changes:
  - file: core/src/consensus/election.rs
    old: self.membership.may_lead(self.member(), self.commit)
    new: >-
      self.membership.may_lead(self.member(), self.commit) ||
      self.configuration().learners.contains(&self.member())
