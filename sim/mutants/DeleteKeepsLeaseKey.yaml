harm: A deleted key stays attached to its lease.
changes:
  - file: core/src/kv/mvcc/store.rs
    old: before.lease != LeaseId(0)
    new: 'false'
