harm: Every append truncates the log, even if the entries match.
changes:
  - file: core/src/consensus/follower.rs
    after: let conflicts = first_new <= self.log.last().index &&
    old: known < entries.len()
    new: 'true'
  - file: core/src/consensus/follower.rs
    old: self.has_entry(*mark)
    new: 'false'
