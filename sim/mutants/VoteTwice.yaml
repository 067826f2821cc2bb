harm: A member votes for a second candidate in the same term.
changes:
  - file: core/src/consensus/election.rs
    old: self.is_up_to_date(end) && free
    new: self.is_up_to_date(end)
