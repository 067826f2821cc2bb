harm: After a snapshot, a follower keeps the term of its uncommitted entries, so no append fits its log.
changes:
  - file: core/src/consensus/snapshot.rs
    old: Log::new(last, Vec::new())
    new: >-
      Log::new(LogId { term: if self.log.last().index > self.commit { self.log.last().term } else { last.term },
      ..last }, Vec::new())
