harm: A member that stays behind keeps writing the receipts of the others, until no snapshot fits.
changes:
  - file: core/src/consensus/witness.rs
    old: self.health.room <= Room::Low
    new: 'false'
