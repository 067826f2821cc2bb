# As it happened: Any error while opening the state store counted as damage. With too few file descriptors, every
# member moved its intact state aside.
harm: At a start, a state store that cannot be read counts as damaged.
changes:
  - file: core/src/cluster/start.rs
    after: match
    old: (log, state)
    new: (log, if state == State::Unreadable { State::Damaged } else { state })
