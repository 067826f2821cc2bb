harm: Answered lease calls still count against their limit.
changes:
  - file: core/src/member/log_half/leases.rs
    old: self.leases.open -= answers.len();
    new: self.leases.open -= 0;
