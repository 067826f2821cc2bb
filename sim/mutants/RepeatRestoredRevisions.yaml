harm: A second restore of one snapshot repeats the revisions of the first.
changes:
  - file: core/src/cluster/lineage.rs
    old: skip_to(revision, new.began)
    new: skip_to(revision, WallMs(0))
