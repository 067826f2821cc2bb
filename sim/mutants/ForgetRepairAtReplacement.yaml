# As it happened: A damaged segment is removed once the state store is synced. The member forgot this sync when it
# received a new state, and did not count the new state as synced.
harm: The repair of a damaged segment ends when a diverged state is replaced.
changes:
  - file: core/src/member/state_half/install.rs
    old: self.sync.wanted
    new: crate::types::LogIndex(0)
  - file: core/src/member/state_half/install.rs
    old: out.push(StateEffect::Log(ToLogHalf::Synced(last)));
    new: ''
