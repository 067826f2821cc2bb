harm: A member raises the alarm CORRUPT because one digest of a living voter is missing.
changes:
  - file: core/src/member/agreement.rs
    old: 'configuration.voters.union(&configuration.outgoing).any(may_answer)'
    new: 'false'
  - file: core/src/member/state_half/agreement.rs
    old: 'self.scrubber.ask_at = now'
    new: '()'
