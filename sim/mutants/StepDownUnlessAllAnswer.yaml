harm: A leader steps down unless every member answers.
changes:
  - file: core/src/consensus/leader.rs
    old: quorum::reached(shared.configuration(), heard)
    new: self.peers.keys().map(|id| heard(*id)).min().unwrap_or(now)
