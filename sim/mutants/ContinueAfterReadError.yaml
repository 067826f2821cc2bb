harm: A failed read during apply is returned to the client as an error, and the member continues to apply.
changes:
  - file: core/src/machine/apply.rs
    old: 'return Err(Fatal(format!("entry {}: {failed}", entry.id)))'
    new: Err(ApplyError::Corrupt)
