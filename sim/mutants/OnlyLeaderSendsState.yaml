# As it happened: A member that has lost its state cannot lead, and it could get a new state only from a leader. If
# such members had the longest logs, no leader was ever elected.
harm: A member that has lost its state asks only a leader for another, although there may never be one.
changes:
  - file: core/src/consensus/snapshot.rs
    old: '!self.leader_is_live()'
    new: 'false'
