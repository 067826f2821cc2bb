harm: A majority that resumes with old memory marks no fork, and replaces the newest state by its own.
changes:
  - file: core/src/consensus/witness.rs
    old: 'core::mem::take(&mut progress.has_answered)'
    new: 'progress.has_answered && false'
