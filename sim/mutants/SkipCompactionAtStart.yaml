harm: A start does not repeat the last compaction on the index of an older checkpoint.
test: properties::background::a_start_repeats_the_last_compaction
changes:
  - file: core/src/machine/opening.rs
    old: store.compact(tables.compact_revision, usize::MAX, u64::MAX)
    new: '0'
