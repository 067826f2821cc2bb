harm: A v2 wait from an index misses the event at that index.
changes:
  - file: core/src/v2/space.rs
    old: self.history.range(Some(&*from), None)
    new: self.history.range(Some(&(*from + 1)), None)
