harm: The state store keeps only the incoming half of a joint configuration.
changes:
  - file: core/src/machine/apply.rs
    old: self.write_small(|_, batch| tables::CONFIGURATION.write(configuration, batch));
    new: self.write_small(|_, batch| tables::CONFIGURATION.write(&configuration.without_outgoing(), batch));
  - file: core/src/machine/apply.rs
    old: tables::CONFIGURATION.write(&configuration, &mut self.batch);
    new: tables::CONFIGURATION.write(&configuration.without_outgoing(), &mut self.batch);
