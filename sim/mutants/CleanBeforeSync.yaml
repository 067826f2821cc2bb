harm: Garbage is deleted before the compaction or checkpoint that made it is synced.
changes:
  - file: core/src/machine/compactor.rs
    after: '}'
    old: is_wanted
    new: self.on_synced(number); is_wanted
