harm: The chunks of a range in a txn show the later changes of this txn.
changes:
  - file: core/src/kv/mvcc/txn.rs
    old: unread.through == last_of(self.next.main)
    new: 'false'
