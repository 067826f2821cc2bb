# As it happened: A leader forgot the old address of a follower as soon as it had appended a `member update`. The
# follower was still there. It had lost its state store and its flags named no peer, so it did not connect by itself.
harm: A member forgets the address of a peer before the change of that address is committed.
changes:
  - file: core/src/consensus/membership.rs
    old: '!known.contains(url)'
    new: known.is_empty()
