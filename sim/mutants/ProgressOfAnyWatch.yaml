harm: Progress is reported for a stream as soon as one of its watches is synced.
changes:
  - file: core/src/watch/hub.rs
    old: stream.watches.values().all(|watcher| has_all(watcher, is_current, revision))
    new: stream.watches.values().any(|watcher| has_all(watcher, is_current, revision))
