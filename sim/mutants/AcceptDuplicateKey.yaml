harm: A txn may put a key and delete it, too.
changes:
  - file: core/src/command/duplicate_keys.rs
    old: all.deletes.contains(key) || !all.puts.insert(key)
    new: '!all.puts.insert(key)'
