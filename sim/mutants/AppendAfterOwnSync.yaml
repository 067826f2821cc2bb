harm: A leader sends entries only after its own sync, so that a write costs two syncs.
changes:
  - file: core/src/consensus/replication.rs
    old: progress.next <= shared.log.last().index
    new: >-
      if progress.next <= shared.log.last().index && progress.next > shared.durability.durable() { return
      false; } progress.next <= shared.log.last().index
