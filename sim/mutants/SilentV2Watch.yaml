harm: A v2 watch is never told of an event.
changes:
  - file: core/src/machine/view.rs
    after: 'v2::Error> { if'
    old: self.is_diverged
    new: 'true'
