//! In a world with several clusters, ids prove nothing. So this check follows the keys that clients have written.

use crate::checks::check::{Check, ClusterView};
use crate::engine::checker::Checker;
use crate::member::event::Event;
use crate::member::volume::keys;
use crate::recording::words;

/// A member that has acknowledged a put has every earlier key of its disk, and none of another tenant.
pub(crate) struct LineageCheck;

impl Check for LineageCheck {
    fn on_member(&mut self, cluster: &ClusterView, member: usize, event: &Event) {
        let host = &cluster.members[member];
        if !event.acknowledges_put() || host.hardware.is_some() {
            return;
        }
        let served = keys(&cluster.members.process(member).view);
        let is_own = |key: &[u8]| {
            let slash = key.iter().position(|byte| *byte == b'/');
            slash.is_some_and(|slash| host.tenant.as_bytes().starts_with(&key[..slash]))
        };
        if let Some(key) = served.iter().find(|key| !is_own(key)) {
            cluster.verdict.blame(
                Checker::Lineage,
                member,
                format!("serves the {} of another cluster", words::key(key)),
            );
        }
        if let Some(key) = host.keys.difference(&served).next() {
            cluster.verdict.blame(Checker::LastCopy, member, format!("has dropped the {}", words::key(key)));
        }
    }
}
