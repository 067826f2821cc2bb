# As it happened: A leader ignores the acknowledgements of a member once it has applied its removal. So the member
# seemed to fall behind.
harm: A leader sends a snapshot to a member that it has removed.
changes:
  - file: core/src/consensus/snapshot.rs
    old: '!shared.configuration().contains(peer)'
    new: 'false'
