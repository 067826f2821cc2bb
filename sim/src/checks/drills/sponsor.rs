//! A process that loses its disk at every start gets three new ids at once, and then waits ever longer.

use crate::{checks::ensure::ensure, engine::randomness::Rng};
use quorate_core::cluster::admission::Roster;
use quorate_core::cluster::auto_join::{Application, JoinReply, Replacements};
use quorate_core::types::{ClusterId, MemberId, Monotonic, entry::MembershipChange};

pub(super) fn drill(rng: &mut Rng) -> Result<(), String> {
    let (mut sponsor, mut ids, mut second, mut due) = (Replacements::default(), 0_u64, 0_u64, 0_u64);
    for _ in 0..super::STEPS {
        second += rng.long_tail(0, 100);
        let now = Monotonic::default() + std::time::Duration::from_secs(second);
        let (member, replaced, peer_urls) = (MemberId(ids + 2), Some(MemberId(ids + 1)), vec!["a".into()]);
        let join = MembershipChange::Join { member, peer_urls: peer_urls.clone(), replaced };
        let application = Application { member, name: String::new(), peer_urls, token: String::new() };
        let of_follower = sponsor.limit(&application, Ok(join.clone()), &[], false, now);
        ensure!(of_follower.is_err(), "a follower decides {of_follower:?}");
        let found = sponsor.limit(&application, Ok(join), &[], true, now);
        ensure!(found.is_ok() == (second >= due), "an id due at {due} s gets {found:?} at {second} s");
        if found.is_ok() {
            let accepted = JoinReply::Accepted(Roster::default().describe(ClusterId(1)));
            drop(sponsor.limit(&application, Err(accepted), &[], true, now));
            ids += 1;
            due = second + if ids < 3 { 0 } else { (10_u64 << (ids - 3)).min(900) };
        }
    }
    Ok(())
}
