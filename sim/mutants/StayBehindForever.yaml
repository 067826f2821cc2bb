harm: A member that stays behind asks for no snapshot, although the data has shrunk.
changes:
  - file: core/src/member/log_half/disk.rs
    old: self.disk.wants_snapshot()
    new: 'false'
