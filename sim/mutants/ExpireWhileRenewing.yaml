harm: A lease expires while its keepalive waits at the leader.
changes:
  - file: core/src/kv/lease/clock.rs
    old: 'tenure.resume(id, Timing { deadline, ..timing })'
    new: '()'
