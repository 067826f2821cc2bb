harm: Any response of a follower confirms the newest read round.
changes:
  - file: core/src/consensus/leader.rs
    old: round.min(newest)
    new: newest
