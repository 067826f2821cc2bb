harm: At a start, a state store that cannot be read counts as damaged.
changes:
  - file: core/src/cluster/start.rs
    after: match
    old: (log, state)
    new: (log, if state == State::Unreadable { State::Damaged } else { state })
