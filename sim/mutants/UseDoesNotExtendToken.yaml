harm: A simple token expires although it is in use, so a valid token is rejected.
changes:
  - file: web/src/auth/tokens/simple.rs
    old: 'used.insert(tag, now);'
    new: 'used.remove(&tag);'
