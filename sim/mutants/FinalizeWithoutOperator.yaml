harm: An upgrade becomes final when the last member starts, so a member that returns to the earlier release stops.
changes:
  - file: core/src/cluster/feature_level.rs
    old: self.is_upgrade |= !is_first_start;
    new: let _ = is_first_start;
