harm: A v2 waiter is notified when only a time to live was refreshed.
changes:
  - file: core/src/v2/event.rs
    old: event.is_refresh
    new: 'false'
