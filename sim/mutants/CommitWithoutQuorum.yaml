harm: A leader commits an entry as soon as it is on its own disk.
changes:
  - file: core/src/consensus/replication.rs
    after: let mut reached =
    old: self.matched_by(shared.configuration(), shared)
    new: shared.durability.durable()
