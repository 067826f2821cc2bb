harm: A snapshot from a majority on old disks replaces the last copy of acknowledged writes.
changes:
  - file: core/src/machine/transfer.rs
    old: snapshot.configuration.contains(member)
    new: "false"
