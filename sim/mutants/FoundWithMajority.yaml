harm: Two empty members found a second cluster while the member with data does not answer.
changes:
  - file: core/src/cluster/auto_join/applicant.rs
    old: consents == self.listed.len()
    new: consents * 2 >= self.listed.len()
