harm: A member gives up writes that the survivor of a recovery lacks.
changes:
  - file: core/src/member/log_half/dismissals.rs
    old: last <= kept
    new: "true"
