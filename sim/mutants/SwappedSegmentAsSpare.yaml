harm: The newest segment of the WAL counts as a spare file if it has the name of one, so its entries are lost.
test: properties::wal::a_segment_with_the_name_of_a_spare_is_rejected
changes:
  - file: core/src/wal/recovery.rs
    old: written > self.content.segment
    new: written > self.content.segment && false
