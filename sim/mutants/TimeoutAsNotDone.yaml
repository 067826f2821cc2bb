harm: A write that is already in the log when it times out is reported as not done.
changes:
  - file: core/src/consensus/proposal.rs
    old: sent.late_error(led_term)
    new: RequestError::TimedOut
