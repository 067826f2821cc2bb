harm: A member opens a snapshot whose index does not fit into its memory.
changes:
  - file: core/src/member/snapshot/incoming.rs
    old: snapshot_allowance(self.index_bytes, used_bytes)
    new: 'u64::MAX'
