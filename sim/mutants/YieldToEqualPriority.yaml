harm: Members with equal priorities pass the leadership back and forth.
changes:
  - file: core/src/consensus/priority.rs
    old: standing.fitness.priority > own
    new: standing.fitness.priority >= own
