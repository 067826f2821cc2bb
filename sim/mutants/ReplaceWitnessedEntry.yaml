harm: A member that lags takes another entry in place of one that it knows to be committed, and is elected with it.
test: scenarios::an_old_disk_is_revealed_by_its_receipt::a_witness_takes_no_other_entry_in_place_of_a_committed_one
changes:
  - file: core/src/consensus/follower.rs
    old: self.replaces_witnessed(previous, &entries)
    new: 'false'
