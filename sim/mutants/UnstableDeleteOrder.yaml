harm: The keys of an expired lease are deleted in an order that depends on the memory of the process.
changes:
  - file: core/src/kv/mvcc/store.rs
    old: leases.keys(&index).of(lease).peekable()
    new: >-
      { let mut all = Vec::from_iter(leases.keys(&index).of(lease));
      if self.cached_bytes().is_multiple_of(2) { all.reverse(); } all.into_iter().peekable() }
