harm: Only the leader checks the quota.
changes:
  - file: core/src/member/log_half.rs
    after: if
    old: fits
    new: fits || self.consensus.status().leader != Some(self.member)
