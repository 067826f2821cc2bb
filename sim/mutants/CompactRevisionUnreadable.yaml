harm: A range at the compact revision fails as compacted.
changes:
  - file: core/src/kv/mvcc/store.rs
    old: asked < self.compact_revision
    new: asked <= self.compact_revision
