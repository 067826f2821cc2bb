harm: An abandoned call removes the queue key of an earlier call, with which the client owns the lock.
changes:
  - file: core/src/kv/lock_queue/waiter.rs
    after: let must_remove = self.is_waiting() ||
    old: self.has_created_key
    new: 'true'
