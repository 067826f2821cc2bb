harm: Only the first branch of a transaction is checked.
changes:
  - file: core/src/kv/auth/rules.rs
    old: Branches::Both
    new: Branches::One(true)
