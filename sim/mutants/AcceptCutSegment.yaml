# As it happened: Recovery guessed the right length of a segment, and compared it only after a repair of the preamble
# had added bytes. The guess also allowed every power of two from 32 KiB on, where an interrupted copy often ends.
harm: A start accepts a segment of the WAL that was cut short, so its last entries are lost.
test: properties::wal::a_cut_segment_is_rejected
changes:
  - file: core/src/wal/recovery.rs
    old: check_length(segment, bytes.len() as u64, file_bytes.into())?;
    new: check_length(segment, bytes.len() as u64, 0)?;
