harm: Heartbeats have the commit index of the leader, even for a follower that lacks these entries.
changes:
  - file: core/src/consensus/replication.rs
    old: shared.commit.min(progress.matched)
    new: shared.commit
