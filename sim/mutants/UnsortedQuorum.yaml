harm: The value that a quorum has reached is taken from the middle of the voters' values without sorting.
changes:
  - file: core/src/consensus/quorum.rs
    old: voters.iter().map(|&voter| value(voter)).filter(has_majority).max()
    new: voters.iter().nth(majority - 1).map(|&voter| value(voter))
