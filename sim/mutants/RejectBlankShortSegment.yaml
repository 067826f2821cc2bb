# As it happened: Recovery expected only the first segment to be short, and took a later one for a file that was cut.
harm: A member refuses to start after a power cut before the first write to the segment of a purge.
test: properties::wal::a_crash_before_the_first_write_of_a_purge_is_no_damage
changes:
  - file: core/src/wal/recovery.rs
    old: length != self.settings.short_bytes()
    new: 'true'
