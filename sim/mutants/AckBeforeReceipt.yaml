harm: A member that lags acknowledges the entries of a leader with old memory, although it knows of later commits.
changes:
  - file: core/src/consensus/witness.rs
    old: '*commit < shared.witness.receipts.of(peer).index'
    new: '*commit < LogIndex(0)'
  - file: core/src/consensus/witness.rs
    old: shared.leader != Some(peer)
    new: 'false'
