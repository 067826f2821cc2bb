harm: The keys of an expired lease are deleted in an order that depends on the memory of the process.
changes:
  - file: core/src/kv/mvcc/store.rs
    after: let mut id = first_of(self.revision.next()); while let Some(record) =
    old: records.next()
    new: >-
      records.next().map(|first| match records.peek_mut() {
      Some(second) if self.cached_bytes().is_multiple_of(2) => core::mem::replace(second, first), _ => first })
