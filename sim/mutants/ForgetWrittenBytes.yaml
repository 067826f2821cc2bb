harm: The written bytes of a period are not stored, so a member that restarts accepts puts that the others reject.
changes:
  - file: core/src/machine/apply.rs
    old: self.ledger.flush(&mut self.batch);
    new: self.ledger.flush(&mut WriteBatch::default());
