harm: A JSON web token is accepted for a minute after its expiry.
changes:
  - file: web/src/auth/tokens/json.rs
    old: now_s < end
    new: now_s < end + 60.0
  - file: web/src/auth/tokens/json.rs
    old: .0 <= end_ms
    new: .0 <= end_ms + 60_000
