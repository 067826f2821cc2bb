harm: A stored value counts as equal to any of its prefixes.
changes:
  - file: core/src/kv/mvcc/txn.rs
    old: store.row(record, &version)?.fields().value.cmp(value)
    new: store.row(record, &version)?.fields().value.iter().take(value.len()).cmp(value.iter())
