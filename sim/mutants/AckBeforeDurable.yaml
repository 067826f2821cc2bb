harm: A follower acknowledges an entry before it is durable.
changes:
  - file: core/src/consensus/follower.rs
    old: self.durability.after_entries(matched, envelope)
    new: Some(envelope)
