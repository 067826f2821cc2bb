harm: The count of a range includes only the keys within its limit.
changes:
  - file: core/src/kv/mvcc/read.rs
    old: Ok(reply)
    new: if reply.more { reply.count = request.limit; } Ok(reply)
