# As it happened: Txns with ignore_value had used more than half of the critical space before the member stayed behind.
harm: A member with a full disk rejects even the snapshot of an empty store, and never catches up.
changes:
  - file: core/src/member/disk.rs
    old: self.critical_bytes().min(self.free_bytes)
    new: self.critical_bytes()
