harm: >-
  A membership change waits neither for the previous one to be applied nor for a commit in the leader's own
  term.
changes:
  - file: core/src/consensus/reconfiguration.rs
    old: shared.applied >= shared.membership.changed_at()
    new: 'true'
  - file: core/src/consensus/reconfiguration.rs
    old: shared.commit >= self.term_start
    new: 'true'
