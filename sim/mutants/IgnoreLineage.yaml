harm: Two clusters with equal flags mix their data.
changes:
  - file: core/src/cluster/admission/roster.rs
    old: ours != theirs
    new: "false"
