# As it happened: A POST creates a node with a generated name (an in-order key). If a client had already created a
# node with this name, the POST replaced that node.
harm: Creating a v2 node in order replaces a node that a client has created under the same name.
changes:
  - file: core/src/v2/space.rs
    old: before.is_some() && !path.is_root()
    new: before.is_some() && !path.is_root() && write.condition != Condition::CreateInOrder
