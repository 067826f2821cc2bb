harm: A machine of a new cluster joins the cluster that had its address.
changes:
  - file: core/src/cluster/auto_join.rs
    old: self.planned != cluster
    new: "false"
