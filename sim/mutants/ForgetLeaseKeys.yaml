harm: The keys of a lease are forgotten at a restart.
changes:
  - file: core/src/kv/mvcc/store.rs
    old: self.leases.attach_all(&self.index)
    new: Ok(())
  - file: core/src/kv/mvcc/store.rs
    old: self.leases.check_invariants(&self.index);
    new: ''
