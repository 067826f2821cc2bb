harm: An old copy that has elected itself continues beside its cluster.
changes:
  - file: core/src/member/log_half/dismissals.rs
    old: has(acknowledged)
    new: last >= acknowledged
