harm: A watch stream never responds to a request for progress.
changes:
  - file: core/src/watch/hub.rs
    old: '!stream.watches.is_empty() && is_synced'
    new: stream.watches.is_empty() && is_synced
