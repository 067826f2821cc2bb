harm: A leader answers keepalives without asking a quorum.
changes:
  - file: core/src/member/log_half/leases.rs
    old: self.take_sequence()
    new: return self.call_clock(now, calls)
