harm: The digest over all keys leaves out their values.
test: properties::store::the_hash_of_a_key_never_changes
changes:
  - file: core/src/kv/mvcc/hash_kv.rs
    old: hash.word(u64::from(version.length) << 32 | u64::from(version.checksum));
    new: ''
