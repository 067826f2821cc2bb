harm: A member that has lost its state stays connected to a wiped member, and later counts its votes.
changes:
  - file: core/src/cluster/admission/roster.rs
    after: is_informed.then(||
    old: may_be_wiped || self.lacks_confirmed(peer.member, peer.log_end)
    new: 'false'
