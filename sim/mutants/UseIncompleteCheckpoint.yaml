harm: A checkpoint of the index counts as complete from its first row on.
changes:
  - file: core/src/kv/mvcc/index_log.rs
    after: self.writing = (!is_complete).then_some((first, writer));
    old: is_complete
    new: 'true'
