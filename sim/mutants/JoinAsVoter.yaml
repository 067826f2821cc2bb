harm: A member that joins by itself counts for the quorum before it has data.
changes:
  - file: core/src/types/entry/change.rs
    old: next.add(*member, peer_urls, true, removed)
    new: next.add(*member, peer_urls, false, removed)
