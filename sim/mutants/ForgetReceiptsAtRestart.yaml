harm: Receipts are not written to the WAL, so a restarted member is no witness.
changes:
  - file: core/src/consensus/witness.rs
    old: self.durability.planner().receipts().clone()
    new: Receipts::default()
