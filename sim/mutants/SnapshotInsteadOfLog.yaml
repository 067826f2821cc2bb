harm: A leader sends a snapshot instead of reading entries from its WAL.
changes:
  - file: core/src/consensus/replication.rs
    old: self.read_log(peer, shared, out);
    new: self.begin_snapshot(peer, shared, out);
