harm: A compaction never removes a version from the index, and never ends.
changes:
  - file: core/src/kv/mvcc/index.rs
    after: '|marks|'
    old: marks.compactable <= revision
    new: 'false'
