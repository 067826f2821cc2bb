harm: Later chunks of a range show the newest state instead of the first chunk's.
changes:
  - file: core/src/kv/mvcc/unread.rs
    after: 'Selection { store, request, bounds: KeyBounds::of(&request.range), through:'
    old: self.through
    new: super::revision_id::last_of(store.revision)
