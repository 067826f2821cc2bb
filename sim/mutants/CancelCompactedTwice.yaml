harm: A watch that falls behind a compaction is cancelled twice.
changes:
  - file: core/src/watch/hub.rs
    old: stream.emit(member.0, compacted(member.1, compact_revision), out);
    new: >-
      stream.emit(member.0, compacted(member.1, compact_revision), out); stream.emit(member.0,
      compacted(member.1, compact_revision), out);
