harm: A lease expires while its keepalive waits at the leader.
changes:
  - file: core/src/kv/lease/clock.rs
    old: timing.pending != Some(Pending::Expiry)
    new: timing.pending.is_some_and(|pending| pending != Pending::Expiry)
