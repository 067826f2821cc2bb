harm: The digest over all keys leaves out their values.
changes:
  - file: core/src/kv/mvcc/hash_kv.rs
    old: hash.word(u64::from(version.length) << 32 | u64::from(version.checksum));
    new: ''
