harm: Compare-and-swap treats a hidden v2 directory as a file.
changes:
  - file: core/src/v2/space.rs
    after: let new_value = !write.value.is_empty() && !write.refresh; if
    old: before.is_directory()
    new: before.is_directory() && !path.is_hidden()
