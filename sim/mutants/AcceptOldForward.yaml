harm: A leader appends a copy of a forwarded request that has left its window of known requests.
changes:
  - file: core/src/consensus/proposal.rs
    old: request.sequence < self.oldest
    new: 'false'
