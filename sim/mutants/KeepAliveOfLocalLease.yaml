harm: The handler tells a client that its living lease is gone, because its own member has not applied the grant yet.
changes:
  - file: web/src/api/grpc/lease.rs
    old: time.map_or(0, |time| time.ttl_s)
    new: time.and(view.lease(LeaseId(request.id))).map_or(0, |_| time.map_or(0, |time| time.ttl_s))
