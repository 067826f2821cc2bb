harm: A start does not count the newest puts of a period, so that member accepts puts that the others reject.
changes:
  - file: core/src/kv/quota/ledger.rs
    old: record.newest().id.main > through
    new: "false"
