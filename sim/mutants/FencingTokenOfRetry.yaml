harm: >-
  A repeated lock request returns the revision of the retry as its fencing token, not that of its queue key.
test: properties::elections::a_repeated_campaign_keeps_its_fencing_token
changes:
  - file: core/src/kv/lock_queue/waiter.rs
    old: existing.map_or(reply.revision, EncodedKeyValue::create_revision)
    new: reply.revision
