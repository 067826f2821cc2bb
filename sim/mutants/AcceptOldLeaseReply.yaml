# As it happened: A member numbers its lease requests, and the numbers restart with each incarnation. After a restart,
# the member accepted a delayed reply to an old request as the reply to a new request with the same number.
harm: A restarted member accepts the reply to a lease call of its previous incarnation.
changes:
  - file: core/src/member/log_half/leases.rs
    old: caller.incarnation != self.incarnation
    new: 'false'
