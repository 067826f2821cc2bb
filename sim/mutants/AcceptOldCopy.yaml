harm: A member that runs on an old copy of its data is accepted.
changes:
  - file: core/src/cluster/admission.rs
    after: 'Self { lacks_confirmed: true, .. } =>'
    old: Verdict::OldCopy
    new: if matches!(self.earlier, Earlier::After) { Verdict::OldIncarnation } else { Verdict::Accepted }
