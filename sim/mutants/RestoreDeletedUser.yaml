harm: A deleted user is back after a restart, with all its roles.
changes:
  - file: core/src/kv/auth/rows.rs
    old: rows::delete(key(USER, name), batch)
    new: ()
