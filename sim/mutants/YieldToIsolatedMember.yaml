# As it happened: Only the leader reached all members, and its disk was slow. Each successor lost its election.
harm: A leader in trouble hands over to a member that reaches no quorum, again and again.
test: scenarios::a_leader_in_trouble_gives_up_the_lead::a_leader_in_trouble_hands_over_only_to_a_member_that_reaches_a_quorum
changes:
  - file: core/src/consensus/trouble.rs
    old: counts(id) && reaches(id)
    new: counts(id)
