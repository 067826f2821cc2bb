harm: A member rejects requests as soon as its disk is near the reserve.
changes:
  - file: core/src/consensus/fitness.rs
    old: self.kind >= ShortageKind::StaysBehind
    new: 'true'
