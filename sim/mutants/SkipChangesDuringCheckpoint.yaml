harm: Changes are not recorded in the index log while a checkpoint is written.
changes:
  - file: core/src/kv/mvcc/index_log.rs
    old: put_string(key, &mut self.changes);
    new: if self.writing.is_some() { return; } put_string(key, &mut self.changes);
