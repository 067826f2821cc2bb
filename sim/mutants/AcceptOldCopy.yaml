# As it happened: Other members compared only the incarnation, which grows with each start. So they rejected a member
# on an old copy of its data at its first start, but accepted it once further starts had raised its incarnation.
harm: A member that runs on an old copy of its data is accepted.
changes:
  - file: core/src/cluster/admission.rs
    after: 'Self { lacks_confirmed: true, .. } =>'
    old: Verdict::OldCopy
    new: if matches!(self.earlier, Earlier::After) { Verdict::OldIncarnation } else { Verdict::Accepted }
