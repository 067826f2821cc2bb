harm: A member stops as an old copy although its last entry is the one that it was said to lack.
changes:
  - file: core/src/consensus/witness.rs
    old: '!compare(shared.durability.planner(), receipt).covers()'
    new: 'compare(shared.durability.planner(), receipt) != Relation::Ahead && *receipt != Mark::default()'
