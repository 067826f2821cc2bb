harm: A new leader starts the cluster's time at its own wall clock, even if that is behind.
changes:
  - file: core/src/consensus/cluster_clock.rs
    old: wall.max(self.logged)
    new: wall
  - file: core/src/consensus/cluster_clock.rs
    old: time.max(self.logged)
    new: time
  - file: core/src/v2/space.rs
    old: self.space.time.max(at)
    new: at
