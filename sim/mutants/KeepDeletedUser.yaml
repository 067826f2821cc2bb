harm: A deleted user keeps its access.
changes:
  - file: core/src/auth/change.rs
    old: self.accounts.remove(&id)
    new: 'None'
