harm: >-
  A leader whose whole log is committed sends no snapshot: a member that returns to an idle cluster never
  catches up.
changes:
  - file: core/src/consensus/snapshot.rs
    old: '!shared.configuration().contains(peer)'
    new: '!shared.configuration().contains(peer) || shared.commit >= shared.log.last().index'
