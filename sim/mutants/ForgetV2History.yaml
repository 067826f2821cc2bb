harm: The history of the v2 tree is lost at a restart.
changes:
  - file: core/src/v2/space.rs
    old: rows::load(reader)?
    new: let mut space = rows::load(reader)?; space.history = Tree::default(); space
