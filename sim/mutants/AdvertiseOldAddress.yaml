# As it happened: A member announced only the address in its log. If it moved before `member update`, other members
# never connected to it.
harm: A member announces only the address in its log, not the one to which it has moved.
changes:
  - file: core/src/cluster/admission/addresses.rs
    old: '&self.own_urls'
    new: '&[Vec::new(), self.own_urls[1].clone()]'
