harm: A sole voter answers a keepalive only when something else wakes it.
changes:
  - file: core/src/member/log_half.rs
    old: self.send_lease_answers(now, out)
    new: ()
