harm: A damaged index goes unnoticed while its rows are in memory, and no member accepts its snapshots.
changes:
  - file: core/src/kv/mvcc/scrub.rs
    old: self.index.sum()
    new: self.sum
