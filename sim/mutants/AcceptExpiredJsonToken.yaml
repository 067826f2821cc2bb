harm: A JSON web token is accepted for a minute after its expiry.
changes:
  - file: web/src/auth/tokens/json.rs
    old: now_s < end
    new: now_s < end + 60.0
  - file: web/src/auth/tokens/json.rs
    after: time_of(MemberId(issuer)).0 <=
    old: end_ms
    new: end_ms + 60_000
