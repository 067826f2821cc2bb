harm: A watch that falls behind a compaction is cancelled twice.
changes:
  - file: core/src/watch/hub.rs
    old: stream.emit(stream_id, compacted(watch, compact_revision), out);
    new: >-
      stream.emit(stream_id, compacted(watch, compact_revision), out); stream.emit(stream_id,
      compacted(watch, compact_revision), out);
