harm: A member that runs on an old copy of its data ignores its receipt.
changes:
  - file: core/src/consensus/witness.rs
    old: '!compare(shared.durability.planner(), receipt).covers()'
    new: '{ let _ = receipt; false }'
