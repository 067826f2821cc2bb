harm: A key-value loses its lease when its value is decompressed.
changes:
  - file: core/src/kv/mvcc/row.rs
    old: put_number(LEASE, fields.lease.0, &mut out);
    new: ''
