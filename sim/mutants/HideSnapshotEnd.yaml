harm: The log half does not learn that a snapshot transfer has ended.
changes:
  - file: core/src/member/snapshot/outgoing.rs
    old: self.remove(to, over, out)
    new: self.remove(to, over, out) && false
