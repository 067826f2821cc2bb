harm: The responses to large writes leave before their state is published.
changes:
  - file: core/src/member/state_half.rs
    old: matches!(effect, StateEffect::Reply(..))
    new: "!matches!(effect, StateEffect::Reply(..))"
