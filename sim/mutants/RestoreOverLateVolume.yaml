harm: A single member whose log volume is late replaces its state by an older backup.
changes:
  - file: core/src/cluster/start/plan.rs
    after: let replaces = match
    old: "&self.data"
    new: "&Data::Empty"
