harm: Leases are timed by the wall clock.
changes:
  - file: core/src/member/log_half/leases.rs
    old: self.clock.deadline().max(self.blocked_until)
    new: Monotonic::NEVER
  - file: core/src/member/log_half/leases.rs
    after: let time =
    old: now.monotonic
    new: Monotonic(Duration::from_millis(now.wall.0))
  - file: core/src/member/log_half/leases.rs
    after: clock.call(
    old: now.monotonic
    new: Monotonic(Duration::from_millis(now.wall.0))
  - file: core/src/member/log_half/leases.rs
    after: self.leases.clock.on_changes(
    old: now.monotonic
    new: Monotonic(Duration::from_millis(now.wall.0))
  - file: core/src/member/log_half/leases.rs
    after: self.leases.clock.begin(term, first,
    old: now.monotonic
    new: Monotonic(Duration::from_millis(now.wall.0))
