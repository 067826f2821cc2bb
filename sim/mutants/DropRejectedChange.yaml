harm: A leader does not tell a follower that it has rejected its membership change.
changes:
  - file: core/src/consensus/reconfiguration.rs
    old: request.member != self.member()
    new: if request.member != self.member() { return; } false
