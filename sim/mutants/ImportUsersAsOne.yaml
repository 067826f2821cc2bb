harm: All users of a restored snapshot get the same id.
changes:
  - file: core/src/kv/auth.rs
    after: let mut hash = RunningHash::default();
    old: hash.bytes(name.as_bytes())
    new: hash.bytes(b"")
