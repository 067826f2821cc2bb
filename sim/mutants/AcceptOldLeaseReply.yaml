harm: A restarted member accepts the reply to a lease call of its previous incarnation.
changes:
  - file: core/src/member/log_half/leases.rs
    old: caller.incarnation != self.incarnation
    new: 'false'
