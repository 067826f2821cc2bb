harm: A write to the WAL counts as durable although it, or its sync, has failed.
changes:
  - file: core/src/member/log_half.rs
    old: self.step_consensus(now, ConsensusInput::DiskFailed, out);
    new: |-
      self.on_wal(now, WalDone::Durable(self.durable.next()), out);
      self.step_consensus(now, ConsensusInput::DiskFailed, out);
