harm: A keepalive leaves the checkpoint in the log, so the next leader ends the lease too early.
changes:
  - file: core/src/kv/lease/clock.rs
    old: lease.remaining_s.is_none()
    new: 'true'
