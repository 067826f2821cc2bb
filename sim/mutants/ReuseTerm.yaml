harm: A majority on old disks leads a term again, and the member with the newest disk follows it.
changes:
  - file: core/src/consensus/election.rs
    old: Term(next.0 + self.rng.next_u64() % skipped_max)
    new: next
