harm: A former leader keeps expiring leases by its own clock, and applying does not check its term.
changes:
  - file: core/src/machine/leases.rs
    old: term == at.term
    new: 'true'
  - file: core/src/member/log_half/leases.rs
    old: '!leads'
    new: 'false'
  - file: core/src/member/log_half/leases.rs
    old: self.leases.clock.end()
    new: if leads.is_none() { return; } self.leases.clock.end()
