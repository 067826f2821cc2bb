# As it happened: After a failed sync, the data stays readable in the page cache, but no later sync writes it. A
# restarted member counted this data as durable and appended after it.
harm: >-
  After a restart the unsynced tail of the WAL is synced but not written again, although a failed sync may
  have lost it.
test: properties::wal::crashes_lose_no_durable_record
changes:
  - file: core/src/wal/recovery.rs
    after: let tails =
    old: self.ends.iter()
    new: self.ends[..0].iter()
