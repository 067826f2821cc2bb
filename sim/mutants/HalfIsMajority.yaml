harm: Half of an even number of voters count as a majority.
changes:
  - file: core/src/consensus/quorum.rs
    old: voters / 2 + 1
    new: voters.div_ceil(2).max(1)
