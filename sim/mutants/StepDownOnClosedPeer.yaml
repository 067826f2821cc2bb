harm: A leader steps down when the connection of any follower closes.
changes:
  - file: core/src/consensus/election.rs
    after: >-
      pub(super) fn on_peer_closed(&mut self, peer: MemberId, out: &mut Vec<ConsensusEffect>) { let shared =
    old: '&mut self.shared'
    new: if self.leader().is_some() { return self.become_follower(None, out); } &mut self.shared
