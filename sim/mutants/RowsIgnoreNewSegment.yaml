harm: Rows count on disk space that a new segment of the WAL has just taken.
test: properties::row_room::rows_leave_room_for_a_new_segment
changes:
  - file: core/src/member/state_half.rs
    old: self.row_room.give_up(bytes)
    new: self.row_room.give_up(0)
