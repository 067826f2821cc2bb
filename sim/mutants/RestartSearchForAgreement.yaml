# As it happened: A restarted leader knew only the terms of its entries in memory, so it went back one entry for each
# rejection. Each late answer to an empty append then sent it back to the beginning.
harm: A follower with many entries of a deposed leader never catches up.
changes:
  - file: core/src/consensus/replication.rs
    old: shared.durability.planner().find_conflict_by_term(hint)
    new: 'if shared.log.term(hint.index).is_some() { shared.durability.planner().find_conflict_by_term(hint) } else { hint.index }'
  - file: core/src/consensus/replication.rs
    old: agreeing.next().min(previous.index).min(progress.next)
    new: agreeing.next().min(previous.index)
