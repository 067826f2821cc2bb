harm: A put with `ignore_value` stores an empty value.
changes:
  - file: core/src/kv/mvcc/txn.rs
    after: let kept = if
    old: put.ignore_value
    new: 'false'
