harm: A member whose disk was replaced is accepted under its old id.
changes:
  - file: core/src/cluster/admission.rs
    after: 'Self { is_fresh: true, has_started: true, .. } =>'
    old: Verdict::Wiped
    new: Verdict::Accepted
  - file: core/src/cluster/admission/roster.rs
    after: let may_be_wiped =
    old: peer.fresh && self.has_started(peer.member)
    new: 'false'
