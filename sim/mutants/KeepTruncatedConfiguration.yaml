harm: A configuration stays in force although its entry was truncated.
changes:
  - file: core/src/consensus/log.rs
    old: self.membership.changed_at() >= from
    new: 'false'
