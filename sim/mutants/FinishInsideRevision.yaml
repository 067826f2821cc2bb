# As it happened: Compaction works in slices. If a slice ended inside a revision, the member counted the whole
# revision as deleted.
harm: A physical compaction is answered although the versions that its last revision replaced remain.
changes:
  - file: core/src/machine/compactor.rs
    old: Revision(unfinished.0 - 1)
    new: unfinished
