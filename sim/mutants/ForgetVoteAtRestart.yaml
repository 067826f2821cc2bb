harm: A restarted member keeps its term, but forgets its vote.
changes:
  - file: core/src/wal/recovery.rs
    after: "vote:"
    old: state.vote
    new: None
