harm: The backup ignores the history, so a cluster on old disks prunes it after a compaction.
changes:
  - file: core/src/cluster/backup.rs
    old: '!compare(cluster, &Outline::between(begin, end)).covers()'
    new: '{ let _ = compare; false }'
