harm: The term of a released entry counts as 0, and 0 matches, so neither side notices that the entry is gone.
changes:
  - file: core/src/consensus/follower.rs
    old: '!self.has_entry(previous)'
    new: '!self.has_entry(previous) && (previous.term.0 > 0 || self.mark_of(previous.index).is_some())'
  - file: core/src/consensus/replication.rs
    after: 'let Some(previous) ='
    old: 'known'
    new: 'Some(known.unwrap_or(crate::history::Mark { index: previous, ..Default::default() }))'
