harm: A leader keeps offering a snapshot that does not fit, although its state has shrunk.
changes:
  - file: core/src/member/snapshot/outgoing.rs
    old: machine.has_shrunk_since(snapshot)
    new: 'false'
