harm: Damage below the synced mark of the WAL is truncated like a torn tail.
changes:
  - file: core/src/wal/recovery.rs
    old: 'mended: Vec<(SegmentId, Bytes)>,'
    add: 'ignores_rest: core::cell::Cell<bool>,'
  - file: core/src/wal/recovery.rs
    old: 'mended: Vec::new(),'
    add: 'ignores_rest: false.into(),'
  - file: core/src/wal/recovery.rs
    old: self.read_chain(tag, &bytes)?
    new: if self.ignores_rest.get() { 0 } else { self.read_chain(tag, &bytes)? }
  - file: core/src/wal/recovery.rs
    old: self.on_segment_header(segment_header, position)?;
    new: if self.ignores_rest.get() { return Ok(0); } self.on_segment_header(segment_header, position)?;
  - file: core/src/wal/recovery.rs
    after: let mark =
    old: self.synced_through
    new: self.ignores_rest.set(true); return Ok(())
