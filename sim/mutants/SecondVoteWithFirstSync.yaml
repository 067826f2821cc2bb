harm: A new vote counts as durable with the sync of the previous one.
changes:
  - file: core/src/consensus/durability.rs
    old: self.hard_state = HardStateAt::Unsealed
    new: if !matches!(self.hard_state, HardStateAt::Sealed(_)) { self.hard_state = HardStateAt::Unsealed }
