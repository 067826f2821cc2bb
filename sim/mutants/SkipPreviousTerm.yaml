harm: A follower accepts entries after any entry with the right index, regardless of its term.
changes:
  - file: core/src/consensus/follower.rs
    old: '!self.has_entry(previous)'
    new: 'self.term_of(previous.index).is_none()'
