harm: A cluster on old disks accepts writes before it has looked at its backup.
changes:
  - file: core/src/cluster/start/readiness.rs
    old: now + BACKUP_PATIENCE
    new: now
