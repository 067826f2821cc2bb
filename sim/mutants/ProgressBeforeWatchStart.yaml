harm: A watch from a future revision gets progress reports for earlier revisions.
changes:
  - file: core/src/watch/hub.rs
    old: watcher.start_revision <= revision
    new: 'true'
