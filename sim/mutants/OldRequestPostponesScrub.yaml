harm: A member that is stuck far behind keeps the other members from reading their newer keys back.
test: properties::scrubs::a_member_far_behind_suppresses_no_scrub
changes:
  - file: core/src/member/state_half/agreement.rs
    old: self.scrubber.covers_due_keys()
    new: 'true'
