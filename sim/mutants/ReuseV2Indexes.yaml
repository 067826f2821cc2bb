harm: After a recovery or a restore, the indexes of v2 repeat, and with them its fencing tokens.
changes:
  - file: core/src/v2/space.rs
    old: self.space.index += indexes;
    new: let _ = indexes;
