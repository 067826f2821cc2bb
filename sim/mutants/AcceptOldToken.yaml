harm: A token from before the last change of users and roles gives access to keys.
changes:
  - file: core/src/kv/auth/rules.rs
    old: matches!(caller, Caller::OldToken(_))
    new: 'false'
