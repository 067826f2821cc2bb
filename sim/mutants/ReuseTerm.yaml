harm: Each leader begins with the same number, so a member with the newest disk follows a term that is led again.
changes:
  - file: core/src/consensus/witness.rs
    old: 'number.bytes(&self.settings.seed);'
    new: 'number.word(0);'
