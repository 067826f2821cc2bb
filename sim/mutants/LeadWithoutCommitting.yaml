harm: A leader keeps the lead although only its heartbeats reach the other members.
changes:
  - file: core/src/consensus/trouble.rs
    old: '!shared.is_recent(self.stored.at)'
    new: 'false'
