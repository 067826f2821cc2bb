harm: After one start of an old copy, the others reject the newest data of that member, too.
changes:
  - file: core/src/cluster/admission.rs
    old: seen.took_part < peer.incarnation
    new: 'false'
