//! A watch from the past reads its events from the state store in slices, and then joins the synced group.

use crate::tour::cluster::three_members_with;
use quorate_core::machine::MachineLimits;
use quorate_core::types::{KeyRange, Revision, StreamId};
use quorate_core::watch::{HubInput, HubLimits, WatchRequest};
use quorate_testkit::MemoryStore;

#[test]
fn a_watch_catches_up_from_disk() {
    let nothing_in_memory = MachineLimits { cached_bytes: 0, ..MachineLimits::default() };
    let mut cluster =
        three_members_with(nothing_in_memory, HubLimits { catch_up_revisions: 2, ..HubLimits::default() });
    for (key, value) in [("door", "open"), ("lamp", "on"), ("door", "shut"), ("lamp", "off"), ("lamp", "on")]
    {
        cluster.put(1, key, value);
        cluster.settle();
    }
    cluster.show_only(&[1]);
    let range = KeyRange { key: "lamp".into(), end: "".into() };
    cluster.step_hub(1, HubInput::<MemoryStore>::Open(StreamId(1)));
    cluster.step_hub(
        1,
        HubInput::<MemoryStore>::Create(
            StreamId(1),
            WatchRequest { range, start_revision: Revision(2), ..WatchRequest::default() },
        ),
    );
    cluster.put(1, "lamp", "dim");
    cluster.settle();
    insta::assert_snapshot!(cluster.trace());
}
