harm: A member does not respond to messages of an earlier term.
changes:
  - file: core/src/consensus/senders.rs
    old: self.shared.send_after_hard_state(from, reply, out);
    new: drop(reply);
