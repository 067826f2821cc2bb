harm: Heartbeats have the commit index of the leader, even for a follower that lacks these entries.
changes:
  - file: core/src/consensus/replication.rs
    old: 'shared.receipt_at(progress.matched)'
    new: 'shared.receipt_at(progress.matched.max(shared.commit))'
