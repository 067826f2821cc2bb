harm: A leaf of the index keeps the common prefix of its keys, although a new key does not have it.
changes:
  - file: core/src/kv/mvcc/index/leaf.rs
    old: '!key.starts_with(self.prefix())'
    new: 'false'
