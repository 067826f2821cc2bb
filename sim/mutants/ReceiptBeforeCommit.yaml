harm: A receipt names an entry that a later leader may truncate, so a correct member counts as an old copy.
changes:
  - file: core/src/consensus/witness.rs
    old: 'let receipt = shared.receipt_at(matched);'
    new: 'let receipt = shared.mark_of(matched).unwrap_or_default();'
