# As it happened: A new member got the list of members only through a linearizable read, even if no quorum was
# possible without this member.
harm: >-
  A new member gets the list of members only if a quorum confirms it, even if no quorum is possible without
  the new member.
changes:
  - file: core/src/cluster/admission/roster.rs
    old: waits || !has_leader && self.has_newcomers()
    new: 'false'
  - file: core/src/cluster/admission/roster.rs
    old: self.members.iter().any(|member| !self.has_started(member.id))
    new: 'false'
