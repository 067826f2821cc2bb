harm: >-
  A range in a txn fails as compacted only once this member's background work has reached its revision.
changes:
  - file: core/src/kv/mvcc/txn.rs
    old: revision < store.compact_revision
    new: revision < store.compact_revision.min(store.complete_from)
