harm: A survivor continues without peer URLs if its log has none, so no member can join it.
changes:
  - file: core/src/cluster/survivors/alone.rs
    old: peer_urls.is_empty()
    new: 'false'
