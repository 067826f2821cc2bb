//! Tells the operator if the flags give this member another peer URL than the cluster has recorded.

use crate::{actors::Shared, url::Url};
use std::sync::Arc;

/// `flags`: the URLs in `--initial-advertise-peer-urls`, if it is set.
pub(super) async fn warn(flags: Vec<Url>, shared: Arc<Shared>) {
    let own = shared.member.member;
    let mut configuration = shared.configuration.subscribe();
    let recorded = configuration.wait_for(|members| members.peer_urls.contains_key(&own)).await;
    let Ok(recorded) = recorded.map(|members| members.peer_urls[&own].clone()) else { return };
    let is_recorded =
        |url: &Url| recorded.iter().any(|known| Url::parse(known).is_ok_and(|known| known == *url));
    if !flags.iter().all(is_recorded) {
        let urls = Vec::from_iter(flags.iter().map(ToString::to_string)).join(",");
        tracing::warn!(
            target: "quorate", recorded = recorded.join(","),
            "the cluster has another peer URL for this member than --initial-advertise-peer-urls. If the member has \
             moved, run `quorate member update {own} --peer-urls {urls}` at a member that has a leader. If all members \
             have moved, they cannot find each other: give one its old address again, and run the command at that \
             member. If that is impossible, stop all members, and run `quorate recover` with their data"
        );
    }
}
