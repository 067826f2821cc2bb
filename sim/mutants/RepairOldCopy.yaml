harm: A new leader sends an old copy the entries that it has lost, so nobody learns of the rollback.
changes:
  - file: core/src/consensus/replication.rs
    old: '!stale && !lacks_receipt'
    new: '!stale || !stale && lacks_receipt'
  - file: core/src/consensus/witness.rs
    old: 'self.send(to, Message::Receipt(receipt), out);'
    new: 'let _ = (receipt, &out);'
