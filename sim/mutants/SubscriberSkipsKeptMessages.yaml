# As it happened: After a compaction, `subscribe` read the newest message instead of watching from the compact revision.
harm: A subscriber whose position was compacted also skips the messages after the compaction.
test: recipes::a_message_arrives_once_and_in_order_or_its_gap_is_reported
changes:
  - file: node/client/src/watch.rs
    after: self.restart(self.keys.clone(),
    old: response.compact_revision
    new: self.client.revision(self.keys.clone()).await?
