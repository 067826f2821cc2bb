harm: A member that was left behind is not told so, and runs forever.
changes:
  - file: core/src/cluster/admission.rs
    after: 'Self { cluster: Cluster::Recovered(end), .. } =>'
    old: Verdict::LeftBehind(end)
    new: Verdict::OtherCluster
