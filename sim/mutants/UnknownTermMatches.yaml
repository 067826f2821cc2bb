harm: >-
  The term of a released entry counts as 0, and 0 matches, so neither side notices that the entry is gone.
changes:
  - file: core/src/consensus/follower.rs
    old: self.term_of(id.index) == Some(id.term)
    new: self.term_of(id.index).unwrap_or_default() == id.term
  - file: core/src/consensus/replication.rs
    after: let Some(term) =
    old: known
    new: Some(known.unwrap_or_default())
