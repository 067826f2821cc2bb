harm: "An observer misses a change of the leader that directly follows its query."
test: properties::elections::an_observer_sees_a_change_right_after_its_query
changes:
  - file: core/src/kv/lock_queue/observation.rs
    after: "self.follow(leader.as_ref(),"
    old: "reply.revision.next()"
    new: "reply.revision.next().next()"
