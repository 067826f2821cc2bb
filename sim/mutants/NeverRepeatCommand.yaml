harm: A write fails with its leader, although the member knows that the entry is lost.
changes:
  - file: core/src/consensus/proposal.rs
    old: command.filter(|_| has_client).cloned()
    new: None
