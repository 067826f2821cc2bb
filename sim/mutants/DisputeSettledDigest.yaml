harm: The old digest of a repaired member that is down raises the CORRUPT alarm, although all states are right.
changes:
  - file: core/src/member/agreement.rs
    old: '!is_settled(*of)'
    new: 'true'
