harm: Two clusters with equal flags mix their data.
changes:
  - file: core/src/cluster/admission/roster.rs
    old: compare(&self.lineage, &theirs) != Relation::Same
    new: "false"
