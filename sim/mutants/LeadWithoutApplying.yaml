harm: A leader keeps the lead although it applies no entry, so no lease expires.
changes:
  - file: core/src/consensus/trouble.rs
    old: shared.apply_lag() >= shared.lag_max()
    new: 'false'
