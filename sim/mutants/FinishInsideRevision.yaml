harm: A physical compaction is answered although the versions that its last revision replaced remain.
changes:
  - file: core/src/machine/compactor.rs
    old: Revision(unfinished.0 - 1)
    new: unfinished
