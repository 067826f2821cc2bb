# As it happened: A former leader had lost its state store, so it knew only the founders. A newer member still sent it
# a request.
harm: A member that has lost its state reports the requests of newer members as invalid.
changes:
  - file: core/src/consensus/senders.rs
    old: self.shared.has_no_state || self.configuration().voters.is_empty()
    new: self.configuration().voters.is_empty()
