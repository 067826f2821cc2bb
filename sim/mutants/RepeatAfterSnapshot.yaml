harm: A command is repeated, although an installed snapshot contains it.
changes:
  - file: core/src/consensus/proposal.rs
    old: sent.term <= term
    new: 'false'
