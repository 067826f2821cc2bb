harm: A count at an older revision skips a leaf in which a key was deleted since.
changes:
  - file: core/src/kv/mvcc/index/marks.rs
    old: version.live().map_or(revision, |live| live.create)
    new: version.live().map_or(Revision(0), |live| live.create)
