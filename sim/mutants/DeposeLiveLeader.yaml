harm: >-
  Members campaign without a pre-vote, and get votes although a leader is live, even after their removal.
changes:
  - file: core/src/consensus/election.rs
    after: term > self.term && !transfer &&
    old: self.leader_is_live()
    new: 'false'
  - file: core/src/consensus/election.rs
    old: '!shared.settings.pre_vote'
    new: 'true'
  - file: core/src/consensus/senders.rs
    old: self.shared.history.removed.contains(&from)
    new: 'false'
