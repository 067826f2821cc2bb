harm: A receipt names an entry that a later leader may truncate, so a correct member counts as an old copy.
changes:
  - file: core/src/consensus/witness.rs
    old: shared.receipt_at(matched)
    new: shared.mark_of(matched).unwrap_or_default()
