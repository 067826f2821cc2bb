harm: The last key of a chunk is in the next chunk, too.
changes:
  - file: core/src/kv/mvcc/unread.rs
    old: successor(key)
    new: Bytes::copy_from_slice(key)
