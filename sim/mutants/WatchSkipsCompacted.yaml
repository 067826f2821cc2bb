harm: A slow watcher whose next events were compacted continues after them without an error.
changes:
  - file: core/src/watch/hub.rs
    after: >-
      for (watch, next_revision) in core::mem::take(&mut stream.victims) { self.assign_group((id, watch),
    old: next_revision
    new: next_revision.max(self.view.compact_revision())
