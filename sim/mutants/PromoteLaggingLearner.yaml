harm: A learner is promoted however far it is behind.
changes:
  - file: core/src/consensus/reconfiguration.rs
    old: u128::from(matched) * 10 < u128::from(shared.log.last().index.0) * u128::from(READY_TENTHS)
    new: 'false'
