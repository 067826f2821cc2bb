harm: A waiter overlooks a lock queue key created directly before its own, so both own the lock.
changes:
  - file: core/src/kv/lock_queue.rs
    old: at < created
    new: at.next() < created
