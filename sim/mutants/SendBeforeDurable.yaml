harm: A message is sent before the write that it depends on is durable.
changes:
  - file: core/src/member/log_half.rs
    old: out.push(LogEffect::Wal(work));
    new: out.push(LogEffect::Wal(work)); self.send_held(WriteNumber(u64::MAX), out);
