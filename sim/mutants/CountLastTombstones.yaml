harm: Tombstones that no compaction can remove yet keep the alarm NOSPACE raised.
changes:
  - file: core/src/member/state_half.rs
    old: self.tombstones.size_of(&view)
    new: view.state_size()
