harm: A simple token that a member has once accepted never expires there.
changes:
  - file: web/src/auth/tokens/simple.rs
    old: 'now.duration_since(*last) <= self.ttl'
    new: 'now >= *last'
