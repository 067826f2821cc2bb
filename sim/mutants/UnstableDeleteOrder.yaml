harm: The keys of an expired lease are deleted in an order that depends on the memory of the process.
changes:
  - file: core/src/kv/mvcc/txn.rs
    after: for key in
    old: keys
    new: let mut keys = keys; if self.store.cached_bytes().is_multiple_of(2) { keys.reverse(); } keys
