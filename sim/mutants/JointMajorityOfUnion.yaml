harm: A joint configuration needs one majority of all its voters instead of one of each half.
changes:
  - file: core/src/consensus/quorum.rs
    old: incoming.min(majority_reached(&configuration.outgoing, &value))
    new: majority_reached(&configuration.voters.union(&configuration.outgoing).copied().collect(), &value)
  - file: core/src/consensus/quorum.rs
    old: majority_vote(&configuration.voters, votes)
    new: >-
      return majority_vote(&configuration.voters.union(&configuration.outgoing).copied().collect(), votes)
