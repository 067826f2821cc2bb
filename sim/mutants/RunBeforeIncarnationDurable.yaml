harm: A member handles messages and campaigns before its incarnation is durable.
changes:
  - file: core/src/member/log_half.rs
    after: let consensus = if
    old: self.is_open
    new: 'true'
  - file: core/src/member/log_half.rs
    after: LogInput::Wake => { if
    old: self.is_open
    new: 'true'
  - file: core/src/member/log_half.rs
    after: test_assert!(
    old: self.is_open
    new: 'true'
  - file: core/src/member/log_half.rs
    after: '// The message is dropped. The sender repeats it, as it does after a loss in the network. if'
    old: '!self.is_open'
    new: 'false'
  - file: core/src/member/log_half.rs
    after: ConsensusEffect::Send(envelope) => { assert!(
    old: self.is_open
    new: 'true'
  - file: core/src/member/log_half.rs
    old: self.consensus.waiters() == 0
    new: 'true'
