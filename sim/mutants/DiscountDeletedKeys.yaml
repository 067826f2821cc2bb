harm: Deleted keys count two fifths of their memory, so the alarm comes too late for a snapshot.
changes:
  - file: core/src/member/state_half/tombstones.rs
    old: measure(&mut self.newest, view.revision())
    new: 'Tombstones { memory_bytes: size.memory_bytes.saturating_sub(2 * view.store.size.key_bytes) / 5 * 3, stored_bytes: 0 }'
