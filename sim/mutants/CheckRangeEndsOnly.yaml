harm: A range is allowed if its first and last keys are, even if keys between them are not.
changes:
  - file: core/src/kv/auth/grants.rs
    old: >-
      after.checked_sub(1).is_some_and(|place| !is_before(self.0[place].end.as_ref(), wanted.end.as_ref()))
    new: >-
      self.0.iter().any(|has| has.start <= wanted.start && is_before(Some(&wanted.start), has.end.as_ref()))
      && self.0.iter().any(|has| is_before(Some(&has.start), wanted.end.as_ref()) &&
      !is_before(has.end.as_ref(), wanted.end.as_ref()))
