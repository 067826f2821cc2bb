harm: The state store keeps only the incoming half of a joint configuration.
changes:
  - file: core/src/machine/tables.rs
    old: write(CONFIGURATION, configuration, batch);
    new: write(CONFIGURATION, &configuration.without_outgoing(), batch);
