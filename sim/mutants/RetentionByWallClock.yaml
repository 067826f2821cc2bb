harm: Auto-compaction measures the age of history by the wall clock.
changes:
  - file: core/src/member/log_half/deadlines.rs
    after: let due = self.auto_compaction.take_due(
    old: now.monotonic
    new: crate::types::Monotonic(core::time::Duration::from_millis(now.wall.0))
