harm: A candidate leads once the one before it has left the line, although an earlier one still leads.
test: recipes::an_election_has_one_leader_and_rejects_writes_of_earlier_ones
changes:
  - file: node/client/src/recipes/lock.rs
    after: outcome.revision) =>
    old: deleted?
    new: return deleted.map(|()| true)
