harm: A consumer claims a job that another one has claimed a moment before.
test: recipes::no_job_is_lost_and_none_has_two_owners
changes:
  - file: node/client/src/recipes/queue/consumer.rs
    old: Condition::missing(&claim)
    new: Condition::exists(layout.key(Folder::Jobs, id))
