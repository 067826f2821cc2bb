harm: Cleaning deletes tombstones that watchers can still ask for.
changes:
  - file: core/src/kv/mvcc/cleaning.rs
    old: rewrite_of[at]
    new: rewrite_of[at].filter(|_| !version.is_tombstone())
