harm: A txn may put a key that one of its nested txns deletes.
changes:
  - file: core/src/command/duplicate_keys.rs
    old: all.deletes.absorb(success.deletes)
    new: drop(success.deletes)
