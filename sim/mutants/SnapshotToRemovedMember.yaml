harm: A leader sends a snapshot to a member that it has removed.
changes:
  - file: core/src/consensus/snapshot.rs
    old: '!shared.configuration().contains(peer)'
    new: 'false'
