harm: A group commit reports all its writes as durable, but executes only the first.
changes:
  - file: core/src/wal/batch.rs
    old: ops.extend(more);
    new: drop(more);
