harm: A member clears its disk alarm without a margin, so the next few writes raise the alarm again.
test: properties::disk_space::puts_are_rejected_until_the_disk_has_room
changes:
  - file: core/src/member/disk.rs
    old: self.reserve_bytes + self.reserve_bytes.min(scaled(RESERVE_BYTES)) / 4
    new: self.reserve_bytes
