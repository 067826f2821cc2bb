# As it happened: A leader rejected all keepalives of a follower's message unless it had room for all. The follower
# repeated them together.
harm: A leader rejects all keepalives of a message unless all fit, so a batch above its limit is never answered.
changes:
  - file: core/src/member/log_half/leases.rs
    old: room.min(calls.len())
    new: (if calls.len() <= room { calls.len() } else { 0 })
