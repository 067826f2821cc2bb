harm: The removal of a member without a vote is judged as that of a voter.
changes:
  - file: core/src/consensus/reconfiguration.rs
    after: MembershipChange::Remove(member) if
    old: present.voters.contains(member)
    new: 'true'
