harm: A delete that finds no key makes a new revision.
changes:
  - file: core/src/kv/mvcc/store.rs
    old: count == 0
    new: 'false'
