# As it happened: The leases of living instances ended in an outage, and `service watch` passed on the empty list.
harm: After an outage, a balancer gets a list without the living instances.
test: recipes::living_instances_stay_listed_and_dead_ones_leave
changes:
  - file: node/client/src/recipes/service.rs
    old: grace_end.is_some() || self.mirror.watch.is_broken()
    new: "false"
