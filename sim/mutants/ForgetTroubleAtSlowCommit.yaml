harm: On slow disks, a leader that applies nothing keeps the lead, because each slow commit restarts its wait.
changes:
  - file: core/src/consensus/trouble.rs
    old: 'Some(*known) != found'
    new: 'Some(*known) != found || self.commit_stall.is_some()'
