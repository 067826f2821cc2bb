harm: No checkpoint follows a compaction of long keys, so a snapshot still needs their memory.
changes:
  - file: core/src/machine.rs
    old: before_bytes.saturating_sub(store.index_bytes())
    new: '0'
