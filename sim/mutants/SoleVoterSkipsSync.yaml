harm: The only voter of a cluster commits an entry before it is durable.
changes:
  - file: core/src/consensus/replication.rs
    old: shared.durability.durable()
    new: if self.peers.is_empty() { shared.log.last().index } else { shared.durability.durable() }
