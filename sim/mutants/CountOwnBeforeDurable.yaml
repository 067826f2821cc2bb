harm: The leader counts its own copy of an entry before that copy is durable.
changes:
  - file: core/src/consensus/replication.rs
    old: shared.durability.durable()
    new: shared.log.last().index
