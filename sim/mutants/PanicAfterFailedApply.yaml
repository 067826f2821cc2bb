harm: A member that cannot apply an entry panics, and does not report the reason.
test: properties::failed_reads::a_failed_read_in_the_middle_of_a_txn_is_reported
changes:
  - file: core/src/member/state_half.rs
    old: self.machine.has_failed()
    new: "false"
