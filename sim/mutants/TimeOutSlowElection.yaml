harm: A timeout begins the next term while the votes of this one wait for slow disks, so no election ends.
changes:
  - file: core/src/consensus/election.rs
    after: is_joining ||
    old: shared.durability.awaits_hard_state()
    new: 'false'
  - file: core/src/consensus/election.rs
    old: 'self.durability.awaits_hard_state() || self.now < self.campaign.awaits_leader_until'
    new: 'false'
  - file: core/src/consensus/election.rs
    old: 'self.state = State::PreCandidate(BTreeMap::from([(member, true)]));'
    new: 'shared.campaign.votes = None; self.state = State::PreCandidate(BTreeMap::from([(member, true)]));'
