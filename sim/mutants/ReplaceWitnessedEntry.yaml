harm: A member that lags takes another entry in place of one that it knows to be committed, and is elected with it.
changes:
  - file: core/src/consensus/follower.rs
    old: self.replaces_witnessed(previous, &entries)
    new: 'false'
