harm: A former leader keeps expiring leases by its own clock, and applying does not check its term.
changes:
  - file: core/src/machine/leases.rs
    old: term == at.term
    new: 'true'
  - file: core/src/member/log_half/leases.rs
    old: self.append_due(now);
    new: >-
      self.append_due(now);
      while let Some(command) = self.leases.clock.next_command(now.monotonic) {
      let request = self.next_request(); self.propose_own(now, request, &command, out); }
  - file: core/src/member/log_half/leases.rs
    old: self.leases.clock.end()
    new: if leads.is_none() { return; } self.leases.clock.end()
