harm: A follower acknowledges entries only when an empty append asks, so a write costs two round trips.
changes:
  - file: core/src/consensus/follower.rs
    old: self.acknowledge(from, matched, round);
    new: >-
      if is_empty { self.acknowledge(from, matched, round); } else { self.send_after_hard_state(from,
      RaftMessage::HeartbeatReply { round }, out); }
