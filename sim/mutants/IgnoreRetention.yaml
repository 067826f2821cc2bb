harm: Auto-compaction removes history up to the newest revision that it has seen, however recent.
changes:
  - file: core/src/member/auto_compaction.rs
    old: self.seen.front().filter(|first| is_old(first))
    new: self.seen.back()
