harm: Tombstones of the compact revision stay although their memory is needed for a snapshot.
changes:
  - file: core/src/member/index_memory.rs
    old: is_due.then(|| compacted.next())
    new: None
