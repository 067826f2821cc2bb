harm: A linearizable read misses an acknowledged write, because it shares the confirmation of a read that began earlier.
changes:
  - file: web/src/backend/read_groups.rs
    old: host.read_groups().close(context.require_leader);
    new: ''
  - file: web/src/backend/read_groups.rs
    old: reads.drain(..)
    new: '{ reads.append(&mut locked(&group)); reads.drain(..) }'
