harm: The history lacks deletions at the compact revision, where a watch may still start.
changes:
  - file: core/src/kv/mvcc/scan.rs
    old: Ok(event.map_or(ControlFlow::Break(()), &mut visit))
    new: >-
      if event.as_ref().is_some_and(|of| of.kind == EventKind::Delete && of.id.main == self.compact_revision) {
      return Ok(ControlFlow::Continue(())); } Ok(event.map_or(ControlFlow::Break(()), &mut visit))
