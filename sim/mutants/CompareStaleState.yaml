harm: A transaction compares with the state at the start of the batch instead of the current one.
changes:
  - file: core/src/machine/apply.rs
    old: 'pub observer: Option<Box<dyn ApplyObserver>>,'
    add: 'stale: Option<Store<R>>,'
  - file: core/src/machine/apply.rs
    old: 'observer: None,'
    add: 'stale: None,'
  - file: core/src/machine/apply.rs
    old: self.index_log.flush(&mut self.batch);
    new: self.stale = None; self.index_log.flush(&mut self.batch);
  - file: core/src/machine/apply.rs
    old: self.apply_command(&command, (entry.id, header), needs_reply)
    new: >-
      self.stale.get_or_insert_with(|| self.store.clone()); self.apply_command(&command, (entry.id, header),
      needs_reply)
  - file: core/src/machine/apply.rs
    old: txn::path(&self.store, request)
    new: txn::path(self.stale.as_ref().unwrap_or(&self.store), request)
