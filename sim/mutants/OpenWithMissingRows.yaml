harm: A state store with missing rows is opened anyway.
changes:
  - file: core/src/kv/mvcc/index_log.rs
    old: read?;
    new: return Ok((log, replay.index, replay.size));
