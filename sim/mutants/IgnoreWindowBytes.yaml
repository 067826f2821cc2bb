harm: A leader sends appends beyond the size of its window.
changes:
  - file: core/src/consensus/replication.rs
    old: self.inflight_bytes < bytes_max
    new: "true"
