# As it happened: The quorum was lost while the other members were removing the survivor. After `quorate recover`, its
# log still had this removal.
harm: The survivor counts as removed, because the end of its log contains its own removal.
changes:
  - file: core/src/machine/apply.rs
    old: removed.retain(|member| !configuration.contains(*member));
    new: ''
