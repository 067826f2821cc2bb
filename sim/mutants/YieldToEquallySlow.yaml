harm: A leader with a slow disk yields to members whose disks are just as slow.
changes:
  - file: core/src/consensus/trouble.rs
    old: 'self.reaches_quorum(id, shared, is_faster)'
    new: 'self.reaches_quorum(id, shared, |_| true)'
