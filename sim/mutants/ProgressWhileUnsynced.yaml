harm: Progress is reported for a watcher that is not synced.
changes:
  - file: core/src/watch/hub.rs
    old: stream.watches.values().all(|watcher| has_all(watcher, is_current, revision))
    new: 'true'
  - file: core/src/watch/hub.rs
    after: if was_idle && !over_budget &&
    old: has_all(watcher, is_current, revision)
    new: 'true'
