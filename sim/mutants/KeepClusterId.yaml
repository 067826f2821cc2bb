harm: The survivor keeps the id of the lost cluster.
changes:
  - file: core/src/wal.rs
    old: >-
      self.identity.cluster = self.identity.successor(self.incarnation);
      self.planner.append(&Record::Identity(self.identity.clone()));
    new: ''
