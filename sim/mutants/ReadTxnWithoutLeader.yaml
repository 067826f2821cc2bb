harm: The handler of a txn that only reads does not ask the leader, so it may return a stale state.
changes:
  - file: web/src/api/grpc/kv.rs
    after: Op::Range(_) => consistency =
    old: Consistency::Linearizable
    new: Consistency::Serializable
