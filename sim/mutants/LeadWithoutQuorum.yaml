harm: 'No check-quorum: a leader that hears from no quorum does not step down.'
changes:
  - file: core/src/consensus/leader.rs
    old: '!self.check_quorum(shared)'
    new: 'false'
