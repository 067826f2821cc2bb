harm: A member that lags acknowledges the entries of a leader with old memory, although it knows of later commits.
test: scenarios::an_old_disk_is_revealed_by_its_receipt::a_leader_that_may_have_old_memory_gets_its_receipt_before_an_acknowledgement
changes:
  - file: core/src/consensus/witness.rs
    old: '*commit < shared.witness.receipts.of(peer).index'
    new: '*commit < LogIndex(0)'
  - file: core/src/consensus/witness.rs
    old: shared.leader != Some(peer)
    new: 'false'
