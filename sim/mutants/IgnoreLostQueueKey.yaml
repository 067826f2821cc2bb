harm: A waiter does not check whether its own queue key still exists.
changes:
  - file: core/src/kv/lock_queue.rs
    old: 'false'
    new: 'true'
