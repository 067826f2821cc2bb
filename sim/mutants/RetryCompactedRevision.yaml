harm: A hub retries a large revision that is compacted for ever, so none of its watches gets an event again.
changes:
  - file: core/src/watch/hub.rs
    old: Err(_) => self.on_unreadable(group, out),
    new: Err(_) => self.stalled_until = self.now + STALL_RETRY,
