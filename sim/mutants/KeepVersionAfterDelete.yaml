harm: A key that is created again continues the version and the create revision of the deleted one.
changes:
  - file: core/src/kv/mvcc/store.rs
    old: 'lease: LeaseId) -> Written {'
    add: >-
      let deleted = self.index.get(key).and_then(|record| record.live_at(Revision(record.newest().id.main.0 -
      1)));
  - file: core/src/kv/mvcc/store.rs
    after: let (create, version) =
    old: previous
    new: previous.or(deleted)
