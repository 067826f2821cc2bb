harm: A member stops as an old copy although its last entry is the one that it was said to lack.
changes:
  - file: core/src/member/log_half/dismissals.rs
    old: entry.index <= last.index
    new: entry.index < last.index
