harm: A leader with a slow disk yields to members whose disks are just as slow.
changes:
  - file: core/src/consensus/trouble.rs
    old: 'quorum::reached(shared.configuration(), is_faster)'
    new: 'true'
