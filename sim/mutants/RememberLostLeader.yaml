harm: A member that has lost its leader still rejects pre-votes, as if this leader were live.
changes:
  - file: core/src/consensus/shared.rs
    old: 'false'
    new: self.leader_changes > 0
