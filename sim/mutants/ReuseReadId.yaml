harm: A read reuses the id of an earlier, abandoned attempt.
changes:
  - file: core/src/member/log_half.rs
    after: let sequence =
    old: self.take_sequence()
    new: self.reads.abandoned.pop().unwrap_or_else(|| self.take_sequence())
  - file: core/src/member/reads.rs
    old: 'due: NextDeadline,'
    add: 'pub abandoned: Vec<u64>,'
  - file: core/src/member/reads.rs
    old: self.asked.remove(&sequence);
    new: self.asked.remove(&sequence); self.abandoned.push(sequence);
