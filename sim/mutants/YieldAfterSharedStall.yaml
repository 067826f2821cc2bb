harm: After a stall of all disks, the leader yields for the age of its writes, although its disk works again.
changes:
  - file: core/src/consensus/trouble.rs
    after: (2 * WRITE_SPREAD) <
    old: busy
    new: stall.max(busy)
