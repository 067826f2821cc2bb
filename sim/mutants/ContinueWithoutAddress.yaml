# As it happened: The only survivor of a lost quorum was a new member that had not yet received the entry that added
# it. So its log did not have its peer URLs, and `quorate recover` listed it without any.
harm: A survivor continues without peer URLs if its log has none, so no member can join it.
changes:
  - file: core/src/cluster/survivors/alone.rs
    old: peer_urls.is_empty()
    new: 'false'
