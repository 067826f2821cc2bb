harm: A process whose disk is empty at every start replaces its member again and again, without a pause.
test: properties::replacements::repeated_replacements_pause_but_never_stop
changes:
  - file: core/src/cluster/auto_join/replacements.rs
    old: now.since(series.at) < series.pause()
    new: 'false'
