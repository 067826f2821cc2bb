harm: The history lacks deletions at the compact revision, where a watch may still start.
changes:
  - file: core/src/kv/mvcc/store.rs
    old: sum += event.kv.plain_bytes(); events.push(event);
    new: >-
      if event.kind != EventKind::Delete || id.main != self.compact_revision { sum += event.kv.plain_bytes();
      events.push(event); }
