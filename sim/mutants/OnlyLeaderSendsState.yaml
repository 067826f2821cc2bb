harm: A member that has lost its state asks only a leader for another, although there may never be one.
changes:
  - file: core/src/consensus/snapshot.rs
    old: '!self.leader_is_live()'
    new: 'false'
