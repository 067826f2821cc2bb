harm: A forwarded write fails if its message is lost, although its leader stays.
changes:
  - file: core/src/consensus/proposal/resend.rs
    old: 'waited >= self.lag_max()'
    new: 'false'
