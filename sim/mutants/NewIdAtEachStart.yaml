harm: A joining member in a crash loop replaces itself at each start.
changes:
  - file: core/src/cluster/auto_join.rs
    old: Some(*stored) != lost
    new: 'false'
