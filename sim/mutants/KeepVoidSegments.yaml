harm: The segments from before a snapshot stay until later entries are released, even if they are damaged.
changes:
  - file: core/src/wal/planner.rs
    old: self.release(last.index);
    new: ''
