harm: A watch continues although its user has lost the read permission.
changes:
  - file: core/src/watch/hub.rs
    after: if
    old: has_new_rules
    new: 'false'
