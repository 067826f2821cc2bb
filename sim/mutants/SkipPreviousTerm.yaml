harm: A follower accepts entries after any entry with the right index, regardless of its term.
changes:
  - file: core/src/consensus/follower.rs
    old: self.term_of(id.index) == Some(id.term)
    new: self.term_of(id.index).is_some()
