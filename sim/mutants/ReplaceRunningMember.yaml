harm: An empty process with the flags of a running member removes this member.
changes:
  - file: core/src/cluster/auto_join.rs
    old: occupant != Some(*member)
    new: 'false'
  - file: core/src/consensus/reconfiguration.rs
    old: self.peers.get(old).is_some_and(is_silent)
    new: 'true'
