harm: Chunks are read from the newest state, although a compaction has passed their revision.
test: properties::background::a_compaction_does_not_change_a_begun_range
changes:
  - file: core/src/machine/view.rs
    old: store.complete_from <= oldest && newest <= store.revision
    new: oldest.max(newest) <= store.revision
