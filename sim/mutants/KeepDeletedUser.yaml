harm: A deleted user keeps its access.
changes:
  - file: core/src/kv/auth/change.rs
    old: self.accounts.remove(&id)
    new: 'None'
