harm: A watch from the compact revision is cancelled as compacted.
changes:
  - file: core/src/watch/hub.rs
    old: next_revision < compact_revision
    new: next_revision <= compact_revision
