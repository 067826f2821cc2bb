harm: A member that lags votes for a log without an entry that it knows to be committed.
test: exploration
changes:
  - file: core/src/consensus/election.rs
    old: 'end >= self.log.last() && self.has_known_commits(end)'
    new: 'end >= self.log.last()'
