harm: Users and roles are forgotten at a restart.
changes:
  - file: core/src/machine/apply.rs
    old: auth::write_changed(&before, &self.auth, &subjects, &mut self.batch);
    new: drop(subjects);
