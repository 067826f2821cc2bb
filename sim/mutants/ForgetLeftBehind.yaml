harm: A member that was left behind is not told so, and runs forever.
changes:
  - file: core/src/cluster/admission.rs
    after: 'Self { cluster: Cluster::Other | Cluster::OtherAtOurAddress, is_removed: true, .. } => {'
    old: Verdict::LeftBehind
    new: Verdict::OtherCluster
