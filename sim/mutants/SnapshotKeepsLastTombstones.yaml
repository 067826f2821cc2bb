harm: A smaller member never returns, because each snapshot has the tombstones of the last delete.
changes:
  - file: core/src/member/log_half/disk.rs
    old: self.disk.memory.compaction_for_snapshot()
    new: None
