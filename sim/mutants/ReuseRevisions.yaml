harm: The survivor does not raise the revision, so clients see revisions twice with different content.
changes:
  - file: core/src/wal.rs
    old: bump_revision > 0
    new: 'false'
