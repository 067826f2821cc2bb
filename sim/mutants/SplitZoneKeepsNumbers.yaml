harm: After a zone is split, leases still list the old zone for the keys of the new one.
changes:
  - file: core/src/kv/lease/attached.rs
    old: renumber(&mut self.chunks, index, &moved);
    new: ''
