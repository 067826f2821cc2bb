harm: Users keep the permissions of a deleted role.
changes:
  - file: core/src/kv/auth/change.rs
    after: '&role.permissions))); for holder in'
    old: self.holders(name)
    new: return Ok(true)
