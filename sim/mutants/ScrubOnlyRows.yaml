# As it happened: A bit flipped in the index of a leader, and a checkpoint stored it. The scrubber did not notice it,
# because the row was in memory. The receiver of a snapshot did, and fetched the same snapshot again.
harm: A damaged index goes unnoticed while its rows are in memory, and no member accepts its snapshots.
test: properties::digests::a_damaged_index_changes_the_digest_of_rows_in_memory
changes:
  - file: core/src/kv/mvcc/scrub.rs
    old: 'impl<R: StateReader> Scrub<R> {'
    add: pub fn of_rows(&self) -> u128 { self.sum }
  - file: core/src/member/scrubber.rs
    old: walk.digest()
    new: walk.of_rows()
