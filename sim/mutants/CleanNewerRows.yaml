harm: Cleaning deletes rows that were written after it got the index.
changes:
  - file: core/src/kv/mvcc/cleaning.rs
    old: part.last.main <= self.revision
    new: 'true'
