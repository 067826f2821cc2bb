harm: The expiry of a v2 node does not advance the v2 index.
changes:
  - file: core/src/v2/space.rs
    after: ') -> Arc<Event> { let index ='
    old: self.space.index + 1
    new: self.space.index + u64::from(action != Action::Expire)
