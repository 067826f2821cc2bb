harm: After one deadline has passed, the other requests never time out.
changes:
  - file: core/src/member/next_deadline.rs
    old: self.note(deadline);
    new: let _ = deadline;
