harm: Entries of an older term are committed by counting replicas (Raft §5.4.2, figure 8).
changes:
  - file: core/src/consensus/replication.rs
    old: shared.log.term(reached) == Some(shared.term)
    new: 'true'
