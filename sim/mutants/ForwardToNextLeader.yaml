harm: A command is repeated as soon as a new term begins, although the next leader may have its entry.
changes:
  - file: core/src/consensus/election.rs
    old: self.shared.term = term;
    new: self.shared.settle_proposals_before(term, out); self.shared.term = term;
