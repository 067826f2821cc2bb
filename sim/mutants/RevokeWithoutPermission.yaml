harm: Every user may revoke a lease, even without the permission to write its keys.
changes:
  - file: core/src/kv/auth/rules.rs
    old: account.may_write_keys_of(lease, leases)
    new: 'true'
