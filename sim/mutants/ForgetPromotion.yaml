harm: The promotion of a learner to a voter is not stored.
changes:
  - file: core/src/machine/apply.rs
    old: self.write_small(|_, batch| tables::CONFIGURATION.write(configuration, batch));
    new: >-
      if self.configuration.as_deref().is_none_or(|before| configuration.voters.is_disjoint(&before.learners))
      { self.write_small(|_, batch| tables::CONFIGURATION.write(configuration, batch)); }
