harm: The expiry times of v2 nodes are lost at a restart.
changes:
  - file: core/src/v2/space.rs
    old: Ok(Self { space, expiries })
    new: 'Ok(Self { space, expiries: BTreeSet::new() })'
  - file: core/src/v2/space.rs
    old: expiries == self.expiries
    new: 'true'
