harm: The checksum of the body of a WAL record is not checked.
test: properties::wal::crashes_lose_no_durable_record
changes:
  - file: core/src/wal/record.rs
    old: crc32c_append(halves(header.tag.seed).1, body) != header.body_checksum
    new: 'false'
