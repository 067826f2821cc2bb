//! A v2 node expires by itself, even if no client writes.

use crate::checks::check::{Check, ClusterView};
use crate::engine::text::{Text, about};
use crate::recording::words;
use quorate_core::types::WallMs;
use quorate_core::v2::{Listing, NodePath};

#[derive(Debug)]
pub(crate) struct V2ExpiryCheck;

impl Check for V2ExpiryCheck {
    fn unfinished(&self, cluster: &ClusterView) -> Option<Text> {
        // The cluster time is not behind that of all clocks.
        let now = cluster
            .members
            .alive()
            .map(|member| cluster.members[member].clock.now(cluster.now).wall)
            .min()?;
        let member = cluster.members.alive().find(|member| cluster.members[*member].leads())?;
        let root = cluster.members.process(member).view.v2_get(&NodePath::default(), true, u64::MAX).ok()?;
        let path = expired(&root, now)?;
        let text = about!(
            [member],
            "{member} keeps the v2 node {} after its time to live",
            words::quoted(path.or_slash())
        );
        Some(text.with(path.clone()))
    }
}

fn expired(listing: &Listing, now: WallMs) -> Option<&NodePath> {
    let own = listing.node.expires.is_some_and(|end| end <= now).then_some(&listing.node.path);
    own.or_else(|| listing.children.iter().flatten().find_map(|child| expired(child, now)))
}
