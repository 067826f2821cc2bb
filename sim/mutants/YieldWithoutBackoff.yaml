harm: A preferred member that fails again and again gets the leadership as quickly as the first time.
changes:
  - file: core/src/consensus/priority.rs
    old: preference.doublings + 1
    new: preference.doublings
