harm: A disk from before a restore waits for ever, without advice.
changes:
  - file: core/src/cluster/admission/roster.rs
    old: self.is_replaced_by(caller, peer_urls)
    new: 'false'
