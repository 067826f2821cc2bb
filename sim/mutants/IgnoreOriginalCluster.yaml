harm: An empty founder keeps serving beside the real cluster.
changes:
  - file: core/src/cluster/admission.rs
    old: (is_ancestor || has_grown)
    new: (is_ancestor && has_grown)
