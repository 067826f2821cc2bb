harm: After a stall of all disks, the leader yields for the age of its writes, although its disk works again.
changes:
  - file: core/src/consensus/trouble.rs
    old: '(2 * WRITE_SPREAD) < busy'
    new: '(2 * WRITE_SPREAD) < stall.max(busy)'
