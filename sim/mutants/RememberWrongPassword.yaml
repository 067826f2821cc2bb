harm: A wrong password is remembered as correct, so the second login with it succeeds.
changes:
  - file: web/src/auth/passwords.rs
    old: 'is_correct && verified.insert(tag)'
    new: 'verified.insert(tag)'
