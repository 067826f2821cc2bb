harm: A watch from a future revision also gets the events before it.
changes:
  - file: core/src/watch/hub.rs
    old: self.synced.add(&watcher.interest, member, next_revision)
    new: self.synced.add(&watcher.interest, member, self.synced.cursor.next())
