harm: The first put after a delete, a compaction and a disarm exceeds the quota again.
changes:
  - file: core/src/member/state_half.rs
    old: size.compacted.stored_bytes
    new: '0'
