harm: >-
  After a restart the store's revision is that of the newest live key, even if keys were deleted after it.
changes:
  - file: core/src/kv/mvcc/store.rs
    old: self.cached_from = first_of(self.revision.next());
    new: >-
      self.cached_from = first_of(self.revision.next()); let live = self.index.records().filter_map(|record|
      Some(record.live()?.id.main)); self.revision =
      live.max().unwrap_or_default().max(self.compact_revision).max(Revision(1));
