harm: A follower grants a pre-vote although its leader is live.
changes:
  - file: core/src/consensus/shared.rs
    old: self.now.since(self.leader_heard) < self.settings.election_timeout
    new: "false"
