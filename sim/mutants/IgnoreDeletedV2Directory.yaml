harm: A v2 watch is not told that a directory above its path is deleted.
changes:
  - file: core/src/v2/event.rs
    old: ends && self.path.below(&event.node.path).is_some()
    new: 'false'
