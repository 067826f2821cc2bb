harm: A longer log counts as newer, even if its last term is older (Raft §5.4.1).
changes:
  - file: core/src/consensus/election.rs
    old: end >= self.log.last()
    new: (end.index, end.term) >= (self.log.last().index, self.log.last().term)
