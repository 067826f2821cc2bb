harm: A damaged index goes unnoticed while its rows are in memory, and no member accepts its snapshots.
changes:
  - file: core/src/kv/mvcc/scrub.rs
    old: 'impl<R: StateReader> Scrub<R> {'
    add: pub fn of_rows(&self) -> u128 { self.sum }
  - file: core/src/member/scrubber.rs
    old: walk.digest()
    new: walk.of_rows()
