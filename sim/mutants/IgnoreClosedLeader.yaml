harm: Followers wait for a whole election timeout, although the connection of their leader has closed.
changes:
  - file: core/src/consensus/election.rs
    old: peer == shared.member()
    new: 'true'
