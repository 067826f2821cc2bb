harm: The previous permissions of a role count against the quota until the next restart.
changes:
  - file: core/src/kv/auth/change.rs
    old: role_bytes(name, &before.permissions)
    new: "0"
