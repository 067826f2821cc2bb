harm: A forced start of a stale member ends a healthy majority.
changes:
  - file: core/src/cluster/start/plan.rs
    old: check_alone(&own.identity, &own.members, answers)
    new: check_alone(&own.identity, &own.members, &[])
