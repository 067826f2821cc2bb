# As it happened: A bit flipped in each copy of the preamble, and recovery took the newest segment for a spare file.
harm: A member starts without the votes and entries of its newest segment, or blames its state store.
changes:
  - file: core/src/wal/recovery.rs
    old: written_as(bytes).is_none()
    new: 'false'
