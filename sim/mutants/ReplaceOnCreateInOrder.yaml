harm: Creating a v2 node in order replaces a node that a client has created under the same name.
changes:
  - file: core/src/v2/space.rs
    old: before.is_some() && !path.is_root()
    new: before.is_some() && !path.is_root() && write.condition != Condition::CreateInOrder
