harm: The member with the newest disk takes the receipts of a fork, and dismisses the others when their newest disks return.
changes:
  - file: core/src/consensus/witness.rs
    after: have their newest disks again. if
    old: has_forgotten(self.member())
    new: 'false'
