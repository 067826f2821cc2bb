harm: Members restore an old place although their own backup is newer.
changes:
  - file: core/src/cluster/backup.rs
    old: "!target.is_empty()"
    new: "false"
