harm: Answers and campaigns of a member that the receiver does not know count as invalid.
changes:
  - file: core/src/consensus/senders.rs
    old: message.may_come_from_unknown()
    new: 'false'
