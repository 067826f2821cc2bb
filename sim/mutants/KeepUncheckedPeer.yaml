# As it happened: A member that had lost its state did not know which members had run, so it accepted one with an
# empty disk. It kept this connection after it had received a state.
harm: A member that has lost its state stays connected to a wiped member, and later counts its votes.
test: properties::admission::a_new_state_ends_the_connection_to_a_wiped_member
changes:
  - file: core/src/cluster/admission/roster.rs
    after: is_informed.then_some(
    old: may_be_wiped
    new: 'false'
