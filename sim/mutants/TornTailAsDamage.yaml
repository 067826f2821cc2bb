harm: A member refuses to start after a write that a power failure has torn.
test: properties::wal::crashes_lose_no_durable_record
changes:
  - file: core/src/wal/recovery.rs
    after: let torn = self.scan_ends();
    old: self.check_ends()?;
    new: >-
      self.check_ends()?; if torn { return Err(corrupt(self.content, "the last write is incomplete".into()));
      }
