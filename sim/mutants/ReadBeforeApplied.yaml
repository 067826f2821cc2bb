harm: A read is answered before its index is applied.
changes:
  - file: core/src/member/log_half.rs
    old: index <= self.applied
    new: 'true'
