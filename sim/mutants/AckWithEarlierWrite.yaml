harm: An acknowledgement waits for the oldest write instead of the write with its entries.
changes:
  - file: core/src/consensus/durability.rs
    old: write.end >= index && write.number >= hard_state
    new: write.number >= hard_state
