# As it happened: A hub first reads only the beginning of a large revision. If a compaction had removed keys that it
# needed to find the end, the hub took this for a passing failure, and tried again for ever.
harm: A hub retries a large revision that is compacted for ever, so none of its watches gets an event again.
changes:
  - file: core/src/watch/hub.rs
    after: Err(_) =>
    old: self.on_unreadable(group, out)
    new: self.stalled_until = self.now + STALL_RETRY
