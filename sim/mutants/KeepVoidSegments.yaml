# As it happened: A snapshot makes the old log void. Its segments stayed on the disk until later entries were
# released, even if the member had found damage in one of them.
harm: The segments from before a snapshot stay until later entries are released, even if they are damaged.
changes:
  - file: core/src/wal/planner.rs
    old: self.release(last.index);
    new: ''
