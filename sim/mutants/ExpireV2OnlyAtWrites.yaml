harm: A v2 node outlives its time to live until the next write.
changes:
  - file: core/src/member/log_half/deadlines.rs
    old: self.propose_own(now, request, &Command::V2(expire), out)
    new: drop((request, expire))
