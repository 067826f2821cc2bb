harm: A keepalive is answered by the lease clock alone, although a command for that lease is in the log.
changes:
  - file: core/src/kv/lease/clock.rs
    after: 'let whole = Some(LeaseTime { ttl_s: lease.ttl_s, remaining_s: lease.ttl_s }); if'
    old: timing.pending.is_none()
    new: if timing.pending.is_some() { return replies.push((caller, whole)); } true
  - file: core/src/member/log_half/leases.rs
    old: index <= self.applied
    new: 'true'
