harm: "A watch loses an event if it joins a group that reads older history."
test: properties::watches::overlapping_watches_get_each_event_once
changes:
  - file: core/src/watch/hub.rs
    old: "into.add(&interest, member, next_revision);"
    new: "into.add(&interest, member, if into.cursor < from.cursor { next_revision.next() } else { next_revision });"
