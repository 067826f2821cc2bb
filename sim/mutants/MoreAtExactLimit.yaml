harm: A range reports more keys although its limit equals their number.
changes:
  - file: core/src/kv/mvcc/read.rs
    old: size.bytes > meter.reply_bytes
    new: reply.more |= size.keys == limit; size.bytes > meter.reply_bytes
