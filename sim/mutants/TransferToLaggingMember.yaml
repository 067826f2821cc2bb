harm: A leader tells the target of a transfer to campaign before the target has the whole log.
changes:
  - file: core/src/consensus/leader.rs
    old: self.peers.get(&target).is_some_and(|peer| peer.matched == shared.log.last().index)
    new: 'true'
