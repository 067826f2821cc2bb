harm: A watch that requires a leader keeps waiting without one.
changes:
  - file: web/src/api/grpc/watch.rs
    old: self.count + 1
    new: self.count
