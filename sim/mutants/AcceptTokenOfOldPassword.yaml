harm: A token stays valid after its user has changed the password, or was deleted and added again.
changes:
  - file: core/src/kv/auth/rules.rs
    old: user.password_since <= revision
    new: 'true'
