# As it happened: A member with an older log may get a reply or a vote request from a new member that it does not know
# yet. It treated such a message as a protocol error.
harm: Answers and campaigns of a member that the receiver does not know count as invalid.
changes:
  - file: core/src/consensus/senders.rs
    old: message.may_come_from_unknown()
    new: 'false'
