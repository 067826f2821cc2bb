harm: A second snapshot replaces the first while that is being installed.
changes:
  - file: core/src/member/snapshot/incoming.rs
    after: '| Phase::Awaiting(..) =>'
    old: 'true'
    new: matches!(transfer.phase, Phase::Opening { .. } | Phase::Storing { .. })
