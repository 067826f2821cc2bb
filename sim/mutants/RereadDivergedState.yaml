# As it happened: The deadline for the next corruption check of the state stayed in the past, so the state half was
# woken again and again.
harm: A member with a diverged state is woken again and again to read it back.
test: properties::digests::a_diverged_member_sleeps_although_a_scrub_is_due
changes:
  - file: core/src/member/state_half.rs
    after: let scrub_at = if
    old: self.machine.is_diverged()
    new: 'false'
