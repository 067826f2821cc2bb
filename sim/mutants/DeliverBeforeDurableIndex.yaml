# As it happened: After a truncation, the state half got the new entries before it learned that the durable index had
# fallen. It stored them although they were not durable in the log.
harm: Committed entries reach the state half before the message that the durable index has fallen.
changes:
  - file: core/src/member/log_half.rs
    after: '// truncated entries that were durable, and must not count as durable themselves.'
    old: self.report_durable(out);
    new: ''
