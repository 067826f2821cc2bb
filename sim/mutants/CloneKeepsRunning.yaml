harm: A clone never ends, and takes the place of its original at a restart.
changes:
  - file: core/src/member/log_half/dismissals.rs
    old: self.cloned.length(now.monotonic, timeout) >= timeout * CLONED_TIMEOUTS
    new: "false"
