harm: The log is released through the newest sync of the state store instead of the one before.
changes:
  - file: core/src/member/state_half.rs
    old: core::mem::replace(&mut self.synced, applied)
    new: self.synced = applied; applied
