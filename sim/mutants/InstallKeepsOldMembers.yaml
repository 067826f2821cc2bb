harm: A member keeps its old configuration when it installs a snapshot.
changes:
  - file: core/src/consensus/snapshot.rs
    after: self.log = Log::new(last, Vec::new()); self.membership =
    old: Membership::new(last.index, configuration)
    new: Membership::new(last.index, self.configuration().clone())
