harm: A checkpoint has only the newest versions of a key that is written often.
changes:
  - file: core/src/kv/mvcc/index/leaf/stored.rs
    old: first..leaf.len()
    new: '0..0'
