harm: A disk from before a restore waits for ever, without advice.
changes:
  - file: core/src/cluster/admission/roster.rs
    old: 'self.is_replaced_by(caller, peer_urls).then_some'
    new: '(self.is_replaced_by(caller, peer_urls) && false).then_some'
