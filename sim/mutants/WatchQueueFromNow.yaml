harm: >-
  A waiter watches from the current revision, not from the state that it has read, and misses deletions in
  between.
changes:
  - file: core/src/kv/lock_queue/waiter.rs
    old: reply.revision.next()
    new: Revision(0)
