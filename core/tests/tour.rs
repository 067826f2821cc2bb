//! Tests the two halves of a member. The tour traces single requests through all actors of three members; the
//! pages in docs/design may quote a trace, and `design` checks that they are equal. `member`, `disk` and
//! `leases` test the log half, `state_half` and `installs` the state half.

mod a_deposed_leader_repeats_its_write;
mod a_diverged_state_is_replaced;
mod a_member_far_behind_receives_a_snapshot;
mod a_put_from_request_to_reply;
mod a_read_at_a_follower;
mod a_restart_with_a_torn_tail;
mod a_watch_catches_up_from_disk;
mod cluster;
mod design;
mod disk;
mod installs;
mod leases;
mod member;
mod state_half;
