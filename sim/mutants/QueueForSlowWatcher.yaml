harm: The hub queues events without limit for a client that does not read.
changes:
  - file: core/src/watch/stream.rs
    after: that is compacted first. if
    old: self.is_full(limits, out.undrained)
    new: 'false'
