harm: A member claims to reach peers that have long been silent, so it may get the lead without a quorum.
changes:
  - file: core/src/consensus/priority.rs
    old: now.since(*at) < lag_max
    new: now.since(*at) < lag_max * 1_000
