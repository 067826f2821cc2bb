harm: The revision is raised, but earlier revisions can still be read.
changes:
  - file: core/src/machine/apply.rs
    old: 'self.compact(Compact { revision: bumped, physical: false })'
    new: 'Ok(Reply::Compact { revision: bumped })'
