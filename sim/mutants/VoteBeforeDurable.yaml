harm: A vote is sent before it is durable.
changes:
  - file: core/src/consensus/election.rs
    old: self.send_after_hard_state(from, RaftMessage::Vote { granted }, out);
    new: self.send(from, RaftMessage::Vote { granted }, out);
