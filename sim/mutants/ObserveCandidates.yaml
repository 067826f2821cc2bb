harm: An observer of an election treats every new candidate as the leader.
changes:
  - file: core/src/kv/lock_queue/observation.rs
    old: leader.map_or_else(|| below(&self.prefix), of_one)
    new: below(&self.prefix)
