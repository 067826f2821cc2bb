harm: A received snapshot replaces the state before it is synced.
changes:
  - file: core/src/member/snapshot/incoming.rs
    old: transfer.phase = Phase::Syncing;
    new: return self.open(now, reader, current, out);
