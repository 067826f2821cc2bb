harm: A member forgets the address of a peer before the change of that address is committed.
changes:
  - file: core/src/consensus/membership.rs
    old: '!known.contains(url)'
    new: known.is_empty()
