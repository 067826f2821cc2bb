harm: A cluster on old disks serves although its backup has newer data.
changes:
  - file: core/src/cluster/backup.rs
    old: matches!(self, Self::WentBack | Self::StaleSurvivor(_) | Self::Succeeded(_))
    new: "false"
