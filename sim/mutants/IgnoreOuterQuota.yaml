harm: Only the quota with the longest prefix applies, so the keys of an inner prefix exceed the quota around it.
changes:
  - file: core/src/kv/quota.rs
    old: self.sorted[*at].1
    new: None
