harm: A member that lags leads with the vote of an old copy, although it knows of a later commit.
changes:
  - file: core/src/consensus/election.rs
    old: 'self.shared.has_known_commits(self.last()) => self.become_leader(),'
    new: 'true => self.become_leader(),'
  - file: core/src/consensus/election.rs
    old: 'self.shared.has_known_commits(self.last()) => {'
    new: 'true => {'
