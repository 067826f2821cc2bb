harm: >-
  V2 nodes that are created in order get their names from the leader's wall clock, so another leader breaks
  the order.
changes:
  - file: core/src/consensus/shared.rs
    old: self.cluster_clock.at(self.now)
    new: self.wall
  - file: core/src/v2/space.rs
    old: self.space.time.max(at)
    new: at
  - file: core/src/v2/space.rs
    after: let number =
    old: self.space.index + 1
    new: self.space.time.0
