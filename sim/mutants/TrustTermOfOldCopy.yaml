harm: An old copy that has elected itself continues beside its cluster.
changes:
  - file: core/src/consensus/witness.rs
    old: '!compare(shared.durability.planner(), receipt).covers()'
    new: 'shared.log.last() < receipt.id()'
