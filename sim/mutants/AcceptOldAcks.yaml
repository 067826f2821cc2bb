harm: A leader counts acknowledgements from its earlier terms.
changes:
  - file: core/src/consensus/senders.rs
    after: 'let reply: Message = match'
    old: message
    new: >-
      match message { Message::Raft(ack @ RaftMessage::Appended { .. }) => return self.on_raft(from, ack,
      out), other => other }
