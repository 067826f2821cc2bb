harm: A put returns the previous value to a user without read permission.
changes:
  - file: core/src/kv/auth/rules.rs
    old: self.grants.may_read(&key)
    new: 'true'
