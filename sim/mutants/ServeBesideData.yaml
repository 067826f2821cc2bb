harm: An empty cluster keeps serving after the member with the data has returned.
changes:
  - file: core/src/cluster/admission/roster.rs
    old: founder.id != own && is_absent(founder)
    new: "false"
