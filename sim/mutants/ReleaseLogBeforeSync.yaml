harm: Log entries are released once they are applied, although the state is not synced yet.
changes:
  - file: core/src/consensus/log.rs
    after: let synced =
    old: self.state_synced
    new: self.applied
  - file: core/src/consensus/shared.rs
    old: self.state_synced < self.released
    new: 'false'
