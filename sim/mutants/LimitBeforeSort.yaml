harm: A sorted range with a limit sorts only the first keys.
changes:
  - file: core/src/kv/mvcc/read.rs
    old: (request.sort_order == SortOrder::None && !request.is_filtered())
    new: 'true'
