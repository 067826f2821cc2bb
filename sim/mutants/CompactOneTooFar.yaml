harm: Compaction also removes changes at the compact revision itself, where a watch may still start.
changes:
  - file: core/src/kv/mvcc/index/leaf.rs
    old: first_of(revision)
    new: first_of(revision.next())
