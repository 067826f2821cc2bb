harm: A cluster on old disks prunes later writes from its backup.
changes:
  - file: core/src/cluster/backup.rs
    old: writer.revision < own.last || writer.has_last_change == Some(false)
    new: "false"
