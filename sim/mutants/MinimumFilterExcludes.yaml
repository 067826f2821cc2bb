harm: The minimum revision of a filter is left out.
changes:
  - file: core/src/kv/mvcc/read.rs
    old: revision >= min
    new: revision > min
