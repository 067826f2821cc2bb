harm: Synced watchers do not get the events that a snapshot brings.
changes:
  - file: core/src/watch/hub.rs
    old: self.view = view;
    new: >-
      if view.revision().0 > self.view.revision().0 + 30 && self.is_synced_current() { self.synced.cursor =
      view.revision(); } self.view = view;
