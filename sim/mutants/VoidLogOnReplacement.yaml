harm: A snapshot that replaces a diverged state voids the log, too.
changes:
  - file: core/src/consensus/snapshot.rs
    old: last.index >= self.applied
    new: 'false'
  - file: core/src/consensus/snapshot.rs
    old: last.index <= self.commit
    new: last.index <= self.commit && !replaces
