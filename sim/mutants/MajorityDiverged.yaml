harm: A member that agrees with the quorum counts as diverged, not the member that differs.
changes:
  - file: core/src/member/agreement.rs
    old: others.iter().copied().any(is_quorum)
    new: is_quorum(own) && !others.is_empty()
