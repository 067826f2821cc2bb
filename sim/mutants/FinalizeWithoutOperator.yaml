harm: An upgrade becomes final when the last member starts, so a member that returns to the earlier release stops.
changes:
  - file: core/src/cluster/feature_level.rs
    old: if !self.is_upgrade && !has_removed {
    new: if !has_removed {
