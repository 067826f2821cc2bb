harm: A leader serves reads without asking a quorum.
changes:
  - file: core/src/consensus/read_index.rs
    old: quorum::reached(shared.configuration(), heard) < newest
    new: 'false'
