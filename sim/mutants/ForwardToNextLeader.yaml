harm: A proposal that was forwarded to a leader is forwarded again to the next one.
changes:
  - file: core/src/consensus/election.rs
    old: self.shared.term = term;
    new: self.shared.hold_again(); self.shared.term = term;
  - file: core/src/consensus/proposal.rs
    old: 'committed_term: Term,'
    add: 'copies: BTreeMap<RequestId, Proposal>,'
  - file: core/src/consensus/proposal.rs
    old: impl Shared {
    add: >-
      pub(super) fn hold_again(&mut self) { for proposal in core::mem::take(&mut
      self.proposals.copies).into_values() { if let Some(Sent { waiter, .. }) =
      self.proposals.sent.remove(&proposal.request) { self.proposals.held.push_back(Held { since: None,
      waiter, content: Content::Command(proposal) }); } } }
  - file: core/src/consensus/proposal.rs
    old: batch.push(proposal);
    new: self.proposals.copies.insert(proposal.request, proposal.clone()); batch.push(proposal);
