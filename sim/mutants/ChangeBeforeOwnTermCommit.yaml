harm: A new leader changes the members before it has committed an entry of its own term.
changes:
  - file: core/src/consensus/reconfiguration.rs
    old: shared.commit >= self.term_start
    new: 'true'
