//! A process that loses its disk at every start gets a few new ids at once, and then has to wait.

use proptest::{collection::vec, prelude::*};
use quorate_core::cluster::admission::Roster;
use quorate_core::cluster::auto_join::{
    Application, JoinReply, REPLACEMENT_PAUSE, REPLACEMENT_PAUSE_MAX, REPLACEMENTS_MAX, Replacements,
};
use quorate_core::types::{ClusterId, MemberId, Monotonic, entry::MembershipChange};
use std::time::Duration;

proptest! {
    #[test]
    fn repeated_replacements_pause_but_never_stop(gaps_s in vec(0..60_u64, 1..150)) {
        let mut replacements = Replacements::default();
        let mut now = Monotonic::default();
        let mut accepted_at = now;
        let mut accepted = 0;
        for gap_s in gaps_s {
            now = now + Duration::from_secs(gap_s);
            let waited = now.since(accepted_at);
            let must_pause = accepted >= REPLACEMENTS_MAX;
            if try_to_replace(&mut replacements, MemberId(accepted as u64 + 1), now) {
                prop_assert!(!must_pause || waited >= REPLACEMENT_PAUSE, "accepted after {waited:?}");
                accepted += 1;
                accepted_at = now;
            } else {
                prop_assert!(must_pause && waited < REPLACEMENT_PAUSE_MAX, "rejected after {waited:?}");
            }
        }
    }
}

fn try_to_replace(replacements: &mut Replacements, old: MemberId, now: Monotonic) -> bool {
    let member = MemberId(old.0 + 1);
    let peer_urls = vec!["http://a".into()];
    let join = MembershipChange::Join { member, peer_urls: peer_urls.clone(), replaced: Some(old) };
    let application = Application { member, name: String::new(), peer_urls, ..Application::default() };
    let mut decide = |decision, leads| replacements.limit(&application, decision, &[], leads, now);
    assert!(decide(Ok(join.clone()), false).is_err(), "a follower replaces a member");
    let is_accepted = decide(Ok(join), true).is_ok();
    if is_accepted {
        // The leader counts the new id when it responds to the applicant.
        let response = JoinReply::Accepted(Roster::default().describe(ClusterId(1)));
        decide(Err(response), true).unwrap_err();
    }
    is_accepted
}
