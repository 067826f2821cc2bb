harm: The cluster's time follows forward jumps of the leader's wall clock.
changes:
  - file: core/src/consensus/shared.rs
    old: self.cluster_clock.at(self.now)
    new: self.wall.max(self.cluster_clock.logged)
