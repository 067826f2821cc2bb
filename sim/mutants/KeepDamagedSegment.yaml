harm: A damaged segment is reported, but stays until the log is released as usual.
changes:
  - file: core/src/consensus/log.rs
    old: through.max(damaged)
    new: through
