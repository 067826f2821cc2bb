harm: "A transaction with a put in its failure branch or in a nested one passes the NOSPACE alarm."
test: properties::store::alarms_reject_writes_at_any_depth_of_a_txn
changes:
  - file: core/src/machine/apply.rs
    after: "Command::Txn(txn) =>"
    old: "txn.has_put()"
    new: "txn.success.iter().any(|op| matches!(op, crate::command::Op::Put(_)))"
