harm: An empty cluster becomes the newest content of the backup.
changes:
  - file: core/src/cluster/backup.rs
    old: branches.is_empty()
    new: "true"
