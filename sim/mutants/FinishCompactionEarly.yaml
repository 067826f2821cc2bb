harm: A physical compaction is answered before its versions are removed.
changes:
  - file: core/src/machine/compactor.rs
    old: Revision(unfinished.0 - 1)
    new: Revision(i64::MAX)
