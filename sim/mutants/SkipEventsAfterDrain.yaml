harm: A slow watcher continues one revision too late.
changes:
  - file: core/src/watch/hub.rs
    after: >-
      for (watch, next_revision) in core::mem::take(&mut stream.victims) { self.assign_group((id, watch),
    old: next_revision
    new: next_revision.next()
