harm: A new leader gives every lease its full time to live and ignores checkpoints.
changes:
  - file: core/src/kv/lease/clock.rs
    old: lease.remaining_s.unwrap_or(lease.ttl_s)
    new: lease.ttl_s
