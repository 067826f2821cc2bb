harm: "After a truncation at the start of a term, the log reports the term of removed entries."
test: properties::wal::a_running_wal_has_the_entries_of_a_list
changes:
  - file: core/src/wal/log.rs
    old: "self.terms[self.terms.len() - 1].index >= from"
    new: "self.terms[self.terms.len() - 1].index > from"
