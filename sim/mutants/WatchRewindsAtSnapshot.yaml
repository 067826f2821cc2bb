harm: After a snapshot, synced watchers get the events of their last revision again.
changes:
  - file: core/src/watch/hub.rs
    old: self.view = view;
    new: >-
      if view.revision().0 > self.view.revision().0 + 30 && self.unsynced.is_empty() { self.synced.cursor.0 -=
      1; } self.view = view;
