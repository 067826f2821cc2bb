harm: Chunks are read from the newest state, although a compaction has passed their revision.
test: background::a_compaction_does_not_change_a_begun_range
changes:
  - file: core/src/kv/mvcc/unread.rs
    old: newest.compact_revision <= complete
    new: 'true'
