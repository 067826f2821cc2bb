# As it happened: A power cut kept a truncation that reached into the previous segment, and lost the chain after it.
# Starts computed the chain from that previous segment, until it was released.
harm: A member takes its own log for corrupt, or its state for that of another log.
test: properties::wal::a_log_outlives_its_older_segments_after_an_incomplete_write
changes:
  - file: core/src/wal/planner.rs
    old: planner.repeated_records().iter().for_each(|record| planner.append(record));
    new: ''
