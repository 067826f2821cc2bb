harm: A leader does not report that it has rejected forwarded proposals.
changes:
  - file: core/src/consensus/proposal.rs
    old: "!rejected.is_empty()"
    new: "false"
