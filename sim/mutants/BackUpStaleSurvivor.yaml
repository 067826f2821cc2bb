harm: A survivor continues without an alarm, although its backup has later commits.
changes:
  - file: core/src/cluster/backup.rs
    old: fork.revision < branch.last
    new: "false"
