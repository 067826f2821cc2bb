harm: A leader that loses its quorum during a leadership transfer accepts no proposal when it leads again.
changes:
  - file: core/src/consensus/shared.rs
    old: 'pub(super) has_no_state: bool,'
    add: 'pub(super) is_transferring: bool,'
  - file: core/src/consensus.rs
    old: 'has_no_state: false,'
    add: 'is_transferring: false,'
  - file: core/src/consensus/leader.rs
    after: if !self.check_quorum(shared) {
    old: return false;
    new: shared.is_transferring |= self.transfer.is_some(); return false;
  - file: core/src/consensus/leader.rs
    after: 'promotes: false, transfer:'
    old: 'None'
    new: 'shared.is_transferring.then_some(Transfer { target: member, deadline: Monotonic::NEVER, asked: true })'
