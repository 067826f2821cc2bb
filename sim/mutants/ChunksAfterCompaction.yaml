harm: Chunks are read from the newest state, although a compaction has passed their revision.
changes:
  - file: core/src/kv/mvcc/unread.rs
    old: newest.compact_revision <= complete
    new: 'true'
