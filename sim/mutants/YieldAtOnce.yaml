harm: A leader yields to a preferred member as soon as this member responds, so the leadership flaps.
changes:
  - file: core/src/consensus/priority.rs
    old: HEALTHY_TIMEOUTS << preference.doublings
    new: u32::MIN
