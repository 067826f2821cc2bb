# As it happened: A member had wrong keys, got a right state, and went down before the next digest of the keys. The
# others kept its wrong digest, while newer ones replaced those of the quorum that had refuted it. The wrong digest
# then looked like an open dispute.
harm: The old digest of a repaired member that is down raises the CORRUPT alarm, although all states are right.
test: properties::digests::the_old_digest_of_a_repaired_member_raises_no_alarm
changes:
  - file: core/src/member/agreement.rs
    old: '!is_settled(*of)'
    new: 'true'
