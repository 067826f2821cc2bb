harm: The strict check of a membership change counts voters that no longer answer.
changes:
  - file: core/src/consensus/reconfiguration.rs
    after: peer.matched.0 > 0 &&
    old: is_recent
    new: 'true'
