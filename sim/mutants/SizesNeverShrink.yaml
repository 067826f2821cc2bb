harm: The sizes in the index do not shrink when a value does; only limits on requests use them.
changes:
  - file: core/src/kv/mvcc/tree.rs
    old: core::mem::replace(&mut self.sum, self.node.sum())
    new: >-
      let before = core::mem::replace(&mut self.sum, self.node.sum()); if self.sum.entries == before.entries {
      self.sum.bytes = self.sum.bytes.max(before.bytes); } before
