harm: A member admits a txn by the size of its entry, and writes its rows although they do not fit on its disk.
changes:
  - file: core/src/member/state_half/row_room.rs
    old: COPIES * (self.later_bytes + bytes as u64) < self.measured_bytes
    new: self.measured_bytes > 0
  - file: core/src/machine/view.rs
    old: cost::kept_bytes(&view.store, command)
    new: '0'
