harm: A leader that is cut off keeps acting after its lease has ended, so there are two leaders.
test: recipes::an_election_has_one_leader_and_rejects_writes_of_earlier_ones
changes:
  - file: node/client/src/session.rs
    old: self.lease.ttl * 3 / 4
    new: self.lease.ttl * 3 / 2
