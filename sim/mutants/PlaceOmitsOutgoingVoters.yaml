# As it happened: A new voter needs the list of members to start. If only outgoing voters had the joint configuration,
# no new voter could get this list. And without the vote of a new voter, no member could be elected.
harm: The list of members for a new voter lacks the outgoing voters, although only they may know of it.
changes:
  - file: core/src/cluster/admission/roster.rs
    old: newest.peer_urls.keys().all(|id| self.lists(*id))
    new: >-
      if newest.is_joint() { return self.as_logged(&newest.without_outgoing()); }
      newest.peer_urls.keys().all(|id| self.lists(*id))
