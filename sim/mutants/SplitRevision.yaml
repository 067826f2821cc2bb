harm: A full response ends in the middle of a revision, without being marked as a fragment.
changes:
  - file: core/src/watch/watcher_group.rs
    old: a.0 == b.0
    new: 'false'
