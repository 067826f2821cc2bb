harm: The full disk of one member stops the puts of the whole cluster.
changes:
  - file: core/src/consensus/trouble.rs
    old: is_short.then_some(fullest)
    new: (is_short || room(fullest) <= Room::Low).then_some(fullest)
