harm: A write that is already in the log when it times out is reported as not done.
changes:
  - file: core/src/member/log_half/deadlines.rs
    after: let error = if
    old: withdrawn
    new: 'true'
