harm: A leader serves reads before it has committed an entry of its own term.
changes:
  - file: core/src/consensus/read_index.rs
    old: shared.commit >= self.term_start
    new: 'true'
