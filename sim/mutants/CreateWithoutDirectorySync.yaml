harm: The name of a new segment is not synced.
changes:
  - file: core/src/wal/planner.rs
    after: 'self.ops.push(WalOp::Create { segment: self.tag.segment, length });'
    old: self.ops.push(WalOp::SyncDirectory);
    new: ''
