harm: A member that cannot apply an entry panics, and does not report the reason.
changes:
  - file: core/src/member/state_half.rs
    old: self.machine.has_failed()
    new: "false"
