//! The watch hub: an actor that takes requests and views, and emits responses.

use super::schedule::{Group, Schedule};
use super::slice::Slice;
use super::stream::{GroupId, Outlet, Stream, SyncState, Undrained, Watcher};
use super::unread::measure;
use super::watcher_group::{
    ChunkLimits, EventChunk, Interest, Keys, Matched, WatcherGroup, WatcherId, chunks,
};
use super::{
    Canceled, History, HubEffect, HubLimits, WatchEvent, WatchInput, WatchLimit, WatchRequest, WatchResponse,
};
use crate::command::RequestError;
use crate::kv::auth::Auth;
use crate::kv::mvcc::{EncodedKeyValue, Event};
use crate::types::{Monotonic, Now, Revision, RevisionId, StreamId, WatchId};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    vec::Vec,
};
use core::time::Duration;

/// The revision of an empty store.
const FRESH: Revision = Revision(1);

/// Delay after a failed read, unless a new view arrives before.
const STALL_RETRY: Duration = Duration::from_millis(100);

/// The watch id of responses that concern the whole stream or no watch.
const NO_WATCH: WatchId = WatchId(-1);

/// A member may run several hubs, each with its own streams.
#[derive(Debug)]
pub struct WatchHub<H> {
    limits: HubLimits,
    view: Arc<H>,
    now: Monotonic,
    streams: BTreeMap<StreamId, Stream>,
    /// Number of watches on all streams.
    watches: usize,
    /// Memory of unusually long keys of these watches. It may reach [`HubLimits::hub_bytes`].
    long_key_bytes: usize,
    /// Undrained bytes of all streams.
    undrained_bytes: usize,
    /// Watches that have received every event of the view, or are about to.
    synced: WatcherGroup,
    /// Invariant: no group is empty, and each cursor is below that of the synced group.
    unsynced: BTreeMap<GroupId, WatcherGroup>,
    /// Invariant: has exactly the unsynced groups, by cursor.
    by_cursor: BTreeMap<Revision, GroupId>,
    next_group: u64,
    schedule: Schedule,
    /// The view could not be read. The next attempt is at this time or with the next view.
    stalled_until: Monotonic,
    ticks: BTreeSet<(Monotonic, StreamId)>,
}

/// The key-values of the events that a watch wants, by index of the event. The others stay empty.
fn decompress(matched: &[Matched<'_>], events: &[Event]) -> Result<Vec<EncodedKeyValue>, RequestError> {
    let mut current =
        alloc::vec![EncodedKeyValue::default(); if matched.is_empty() { 0 } else { events.len() }];
    for &place in matched.iter().flat_map(|set| &set.places) {
        if current[place].0.is_empty() {
            current[place] = events[place].kv.clone().into_plain().ok_or(RequestError::StorageFailed)?;
        }
    }
    Ok(current)
}

/// The previous key-values that watches requested, by index of the event.
struct Previous {
    versions: BTreeMap<usize, EncodedKeyValue>,
    bytes: usize,
    /// Index of the first event that was not processed.
    end: usize,
}

/// The result of sending a slice.
struct Delivered {
    /// The last revision that was sent, if the slice was cut.
    through: Option<Revision>,
    previous_bytes: usize,
}

impl<H: History> WatchHub<H> {
    /// A hub without streams, at the revision of `view`.
    #[must_use]
    pub fn new(limits: HubLimits, view: Arc<H>, now: Now) -> Self {
        Self {
            limits,
            synced: WatcherGroup::at(view.revision()),
            view,
            now: now.monotonic,
            streams: BTreeMap::new(),
            watches: 0,
            long_key_bytes: 0,
            undrained_bytes: 0,
            unsynced: BTreeMap::new(),
            by_cursor: BTreeMap::new(),
            next_group: 0,
            schedule: Schedule::default(),
            stalled_until: Monotonic::default(),
            ticks: BTreeSet::new(),
        }
    }

    /// When to `step` with `Wake` if nothing else happens before: a progress notification is due, or there is
    /// history to read.
    #[must_use]
    pub fn deadline(&self) -> Monotonic {
        if self.has_history_to_read() {
            return self.now;
        }
        let retry = if self.schedule.is_empty() { Monotonic::NEVER } else { self.stalled_until };
        self.ticks.first().map_or(Monotonic::NEVER, |(at, _)| *at).min(retry)
    }

    /// Whether the stream has used up its budget or its share of the hub's. Events and progress notifications
    /// then wait until the client drains the stream. Replies to the stream's own requests do not wait, so a
    /// transport should stop reading requests from that client.
    #[must_use]
    pub fn is_over_budget(&self, stream: StreamId) -> bool {
        self.streams.get(&stream).is_some_and(|stream| stream.is_full(&self.limits, self.undrained()))
    }

    /// Number of watches that lack events: they read history, or wait until their stream is drained.
    #[must_use]
    pub fn behind(&self) -> usize {
        self.watches - self.synced.len()
    }

    fn undrained(&self) -> Undrained {
        Undrained { bytes: self.undrained_bytes, streams: self.streams.len() }
    }

    /// Advances by one input: replies to requests, and sends the events of a new view to the synced group.
    /// Responses must be sent in the order of `out`.
    pub fn step(&mut self, now: Now, input: WatchInput<H>, out: &mut Vec<HubEffect>) {
        self.now = self.now.max(now.monotonic);
        let out = &mut Outlet { effects: out, undrained: self.undrained() };
        match input {
            WatchInput::Published(view) => self.on_published(view, out),
            WatchInput::Open(stream) => drop(self.streams.entry(stream).or_default()),
            WatchInput::Create(stream, request) => self.on_create(stream, &request, out),
            WatchInput::Cancel(stream, watch) => self.on_cancel(stream, watch, out),
            WatchInput::Progress(stream) => self.on_progress(stream, out),
            WatchInput::Drained(stream, bytes) => self.on_drained(stream, bytes, out),
            WatchInput::Close(stream) => self.on_close(stream, out),
            WatchInput::Wake => {}
        }
        self.undrained_bytes = out.undrained.bytes;
        self.check_invariants();
    }

    /// Reads a slice of history for unsynced groups and sends progress notifications that are due.
    pub fn flush(&mut self, now: Now, out: &mut Vec<HubEffect>) {
        self.now = self.now.max(now.monotonic);
        let out = &mut Outlet { effects: out, undrained: self.undrained() };
        self.read_history(out);
        self.tick(out);
        self.undrained_bytes = out.undrained.bytes;
        self.check_invariants();
    }

    fn on_published(&mut self, view: Arc<H>, out: &mut Outlet<'_>) {
        // With an older view, the revisions in responses would go back, and a client that resumes from one
        // would get events twice.
        if view.revision() < self.view.revision() || view.compact_revision() < self.view.compact_revision() {
            return;
        }
        let has_new_rules = view.auth().differs(self.view.auth());
        self.view = view;
        self.stalled_until = self.now;
        // A check at creation alone would let a user read new values after the permission is revoked.
        if has_new_rules {
            self.cancel_forbidden(out);
        }
        // If the synced group still has to read an earlier view, it is already scheduled.
        if !self.schedule.contains(Group::Synced) {
            self.advance_synced(self.slice(), out);
        }
    }

    /// Cancels watches whose callers may no longer read all of their ranges or have a new password, before
    /// sending any event of the newest view.
    fn cancel_forbidden(&mut self, out: &mut Outlet<'_>) {
        let revision = self.view.revision();
        let auth = self.view.auth();
        let mut forbidden = Vec::new();
        for (id, stream) in &self.streams {
            for (watch, watcher) in &stream.watches {
                let may_read = auth.check_read(watcher.caller, &watcher.interest.keys.range());
                if let Err(error) = may_read.and(auth.check_login(watcher.caller, watcher.login)) {
                    forbidden.push(((*id, *watch), error));
                }
            }
        }
        for ((id, watch), error) in forbidden {
            self.remove((id, watch));
            let stream = self.streams.get_mut(&id).expect("the stream of the watch");
            stream.emit(id, canceled(revision, watch, Canceled::Forbidden(error)), out);
        }
    }

    fn slice(&self) -> Slice {
        Slice { events: self.limits.slice_events.max(1), bytes: self.limits.slice_bytes.max(1) }
    }

    fn on_create(&mut self, id: StreamId, request: &WatchRequest, out: &mut Outlet<'_>) {
        let revision = self.view.revision();
        let Some(stream) = self.streams.get_mut(&id) else { return };
        let limit = if stream.watches.len() >= self.limits.stream_watches {
            Some(WatchLimit::Stream(self.limits.stream_watches))
        } else if self.long_key_bytes >= self.limits.hub_bytes
            && Keys::new(&request.range).is_some_and(|keys| keys.long_bytes() > 0)
        {
            Some(WatchLimit::Hub(self.watches))
        } else {
            (self.watches >= self.limits.hub_watches).then_some(WatchLimit::Hub(self.limits.hub_watches))
        };
        let (watch, interest) = match check_request(stream, request, limit, self.view.auth()) {
            Ok(checked) => checked,
            Err(reason) => {
                let response = WatchResponse { created: true, ..canceled(revision, NO_WATCH, reason) };
                return stream.emit(id, response, out);
            }
        };
        stream.emit(id, WatchResponse { revision, watch, created: true, ..WatchResponse::default() }, out);
        let next_revision =
            if request.start_revision == Revision(0) { revision.next() } else { request.start_revision };
        let compact_revision = self.view.compact_revision();
        // Starting at the oldest event that is left would hide a gap from the client (etcd's guarantee
        // "reliable"). The events of the compact revision itself are still there.
        if next_revision < compact_revision {
            return stream.emit(id, compacted(watch, compact_revision), out);
        }
        if request.progress_notify && stream.tick.is_none() && !self.limits.progress_interval.is_zero() {
            let at = self.now + self.limits.progress_interval;
            stream.tick = Some(at);
            self.ticks.insert((at, id));
        }
        self.long_key_bytes += interest.keys.long_bytes();
        stream.watches.insert(watch, Watcher::new(request, interest));
        self.watches += 1;
        self.assign_group((id, watch), next_revision);
    }

    fn on_cancel(&mut self, id: StreamId, watch: WatchId, out: &mut Outlet<'_>) {
        let revision = self.view.revision();
        if !self.remove((id, watch)) {
            return;
        }
        let stream = self.streams.get_mut(&id).expect("the stream of the watch");
        stream.emit(id, canceled(revision, watch, Canceled::Requested), out);
    }

    /// Sends progress only if every watch of the stream has all events, so that the client can resume each of
    /// them from that revision.
    fn on_progress(&mut self, id: StreamId, out: &mut Outlet<'_>) {
        let revision = self.view.revision();
        let is_current = self.is_synced_current();
        let Some(stream) = self.streams.get_mut(&id) else { return };
        // The client resumes all watches of the stream after this revision. A watch that is behind would lose
        // the events in between (etcd's guarantee "bookmarkable").
        let is_synced = stream.watches.values().all(|watcher| has_all(watcher, is_current, revision));
        if !stream.watches.is_empty() && is_synced && !stream.is_full(&self.limits, out.undrained) {
            stream.emit(id, WatchResponse { revision, watch: NO_WATCH, ..WatchResponse::default() }, out);
        }
    }

    fn on_drained(&mut self, id: StreamId, bytes: usize, out: &mut Outlet<'_>) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        stream.drain(bytes, out);
        if !stream.is_full(&self.limits, out.undrained) {
            // A victim continues exactly at the first revision that it was not sent. One earlier would repeat
            // events, and one later would lose them (etcd's guarantees "unique" and "reliable").
            for (watch, next_revision) in core::mem::take(&mut stream.victims) {
                self.assign_group((id, watch), next_revision);
            }
        }
    }

    fn on_close(&mut self, id: StreamId, out: &mut Outlet<'_>) {
        let Some(stream) = self.streams.get(&id) else { return };
        let watches: Vec<WatchId> = stream.watches.keys().copied().collect();
        for watch in watches {
            self.remove((id, watch));
        }
        let mut stream = self.streams.remove(&id).expect("found above");
        stream.drain(usize::MAX, out);
        if let Some(at) = stream.tick {
            self.ticks.remove(&(at, id));
        }
    }

    fn read_history(&mut self, out: &mut Outlet<'_>) {
        let mut budget = self.slice();
        while budget.events > 0 && budget.bytes > 0 && self.has_history_to_read() {
            let read = match self.schedule.next(self.by_cursor.first_key_value().map(|(_, id)| *id)) {
                Some(Group::Synced) => self.advance_synced(budget, out),
                Some(Group::Unsynced(id)) => self.advance_unsynced(id, budget, out),
                None => break,
            };
            // A read without events counts as well, so that one flush over many groups stays bounded.
            budget.events = budget.events.saturating_sub(read.events.max(1));
            budget.bytes = budget.bytes.saturating_sub(read.bytes);
        }
    }

    fn has_history_to_read(&self) -> bool {
        self.stalled_until <= self.now && !self.schedule.is_empty()
    }

    fn is_synced_current(&self) -> bool {
        self.synced.cursor == self.view.revision()
    }

    fn tick(&mut self, out: &mut Outlet<'_>) {
        let revision = self.view.revision();
        let is_current = self.is_synced_current();
        while let Some(&(at, id)) = self.ticks.first().filter(|(at, _)| *at <= self.now) {
            self.ticks.remove(&(at, id));
            let stream = self.streams.get_mut(&id).expect("a tick belongs to an open stream");
            stream.tick = None;
            let asking: Vec<WatchId> = stream
                .watches
                .iter()
                .filter(|(_, watcher)| watcher.progress_notify)
                .map(|(watch, _)| *watch)
                .collect();
            for &watch in &asking {
                let over_budget = stream.is_full(&self.limits, out.undrained);
                let watcher = stream.watches.get_mut(&watch).expect("just listed");
                let was_idle = core::mem::replace(&mut watcher.is_idle, true);
                if was_idle && !over_budget && has_all(watcher, is_current, revision) {
                    stream.emit(id, WatchResponse { revision, watch, ..WatchResponse::default() }, out);
                }
            }
            if !asking.is_empty() {
                // Counted from now, not from the time when it was due, so that there is only one notification
                // after a pause.
                let at = self.now + self.limits.progress_interval;
                stream.tick = Some(at);
                self.ticks.insert((at, id));
            }
        }
    }

    /// Adds a watch without a group to the group that reads its next revision.
    fn assign_group(&mut self, member: WatcherId, next_revision: Revision) {
        let (stream_id, watch) = member;
        let watcher = self
            .streams
            .get_mut(&stream_id)
            .and_then(|stream| stream.watches.get_mut(&watch))
            .expect("a known watch");
        if next_revision > self.synced.cursor {
            watcher.sync_state = SyncState::Synced;
            return self.synced.add(&watcher.interest, member, next_revision);
        }
        let cursor = Revision(next_revision.0 - 1);
        let id = *self.by_cursor.entry(cursor).or_insert_with(|| {
            let id = GroupId(self.next_group);
            self.next_group += 1;
            self.schedule.add(Group::Unsynced(id));
            id
        });
        watcher.sync_state = SyncState::Unsynced(id);
        self.unsynced.entry(id).or_insert_with(|| WatcherGroup::at(cursor)).add(
            &watcher.interest,
            member,
            next_revision,
        );
    }

    /// Removes a watch. Returns `false` if it does not exist.
    fn remove(&mut self, member: WatcherId) -> bool {
        let (stream_id, watch) = member;
        let Some(stream) = self.streams.get_mut(&stream_id) else { return false };
        let Some(watcher) = stream.watches.remove(&watch) else { return false };
        self.watches -= 1;
        self.long_key_bytes -= watcher.interest.keys.long_bytes();
        match watcher.sync_state {
            SyncState::Synced => self.synced.remove(&watcher.interest, member),
            SyncState::Victim => drop(stream.victims.remove(&watch)),
            SyncState::Unsynced(id) => {
                let group = self.unsynced.get_mut(&id).expect("the group of a watch");
                group.remove(&watcher.interest, member);
                if group.is_empty() {
                    self.by_cursor.remove(&group.cursor);
                    self.unsynced.remove(&id);
                    self.schedule.remove(Group::Unsynced(id));
                }
            }
        }
        true
    }

    fn advance_synced(&mut self, budget: Slice, out: &mut Outlet<'_>) -> Slice {
        let mut synced = core::mem::take(&mut self.synced);
        let read = self.advance(&mut synced, budget, None, out);
        self.synced = synced;
        if !self.is_synced_current() {
            self.schedule.add(Group::Synced);
        }
        read
    }

    fn advance_unsynced(&mut self, id: GroupId, budget: Slice, out: &mut Outlet<'_>) -> Slice {
        let mut group = self.unsynced.remove(&id).expect("a scheduled group is unsynced");
        self.by_cursor.remove(&group.cursor);
        let read = self.advance(&mut group, budget, Some(id), out);
        if group.is_empty() {
            return read;
        }
        if group.cursor >= self.synced.cursor {
            move_members(&mut self.streams, &group, &mut self.synced, SyncState::Synced);
        } else if let Some(&other) = self.by_cursor.get(&group.cursor) {
            let into = self.unsynced.get_mut(&other).expect("each cursor has a group");
            move_members(&mut self.streams, &group, into, SyncState::Unsynced(other));
        } else {
            self.by_cursor.insert(group.cursor, id);
            self.unsynced.insert(id, group);
            self.schedule.add(Group::Unsynced(id));
        }
        read
    }

    /// Reads the next slice for one group and sends it. Reads more than `budget` only to complete a revision.
    /// An `unsynced` group does not read beyond the synced group's cursor. Returns how much was read.
    ///
    /// As in etcd, a compaction cancels every unsynced watch whose next revision it covers. Synced watches
    /// are at most a few revisions behind, and are cancelled only if events that they need are already
    /// deleted.
    fn advance(
        &mut self,
        group: &mut WatcherGroup,
        budget: Slice,
        unsynced: Option<GroupId>,
        out: &mut Outlet<'_>,
    ) -> Slice {
        let view = Arc::clone(&self.view);
        let stop = if unsynced.is_some() { self.synced.cursor } else { view.revision() };
        if unsynced.is_some() {
            self.cancel_compacted(group, out);
        }
        if group.is_empty() || group.cursor >= stop {
            group.cursor = group.cursor.max(stop);
            return Slice::default();
        }
        let slice = budget.read(&*view, group.cursor, out.undrained.large_bytes(&self.limits));
        let mut read = slice.as_ref().map_or_else(|_| Slice::default(), |(events, _)| Slice::of(events));
        let large = slice.as_ref().ok().and_then(|(events, is_large)| events.last().filter(|_| *is_large));
        let large = large.map(|event| event.id.main);
        // Only after the read is it certain whether rows of the slice were compacted meanwhile.
        if unsynced.is_some() && self.cancel_compacted(group, out) {
            return read;
        }
        let Some((mut events, mut through)) =
            slice.ok().and_then(|slice| self.complete_slice(group.cursor, slice, budget))
        else {
            self.on_unreadable(group, out);
            return read;
        };
        if through > stop {
            events.truncate(events.partition_point(|event| event.id.main <= stop));
            through = stop;
        }
        if let Some(id) = unsynced {
            self.merge_passed(group, id, through);
        }
        match self.deliver(group, (&events, large), unsynced.map(|_| through), out) {
            Ok(delivered) => {
                group.cursor = delivered.through.unwrap_or(through);
                read.bytes += delivered.previous_bytes;
            }
            // A slice has only the first event of a large revision, so a gap may show only now.
            Err(_) => self.on_unreadable(group, out),
        }
        read
    }

    /// Compacted events never return, so another attempt would hold up all watches of the hub for ever. If the
    /// view's compact revision does not explain the failure, the hub retries later: either a newer view will
    /// arrive, or the store is broken and the member is about to stop.
    fn on_unreadable(&mut self, group: &mut WatcherGroup, out: &mut Outlet<'_>) {
        if !self.cancel_compacted(group, out) {
            self.stalled_until = self.now + STALL_RETRY;
        }
    }

    /// Returns a slice and its last revision, or `None` if the slice has gaps. Each revision changes a key,
    /// so every revision must appear, except the one at which an imported history begins. A view's compact
    /// revision never changes, but the view may still lack rows that a later compaction has dropped.
    fn complete_slice(
        &self,
        after: Revision,
        (events, ends_large): (Vec<Event>, bool),
        budget: Slice,
    ) -> Option<(Vec<Event>, Revision)> {
        let imported = self.view.imported_through();
        // If the imported history begins at the revision after `last`, count that revision as reached,
        // because it may have no changes.
        let reached = |last: Revision| if last.next() == imported { imported } else { last };
        let mut last = RevisionId { main: after.max(FRESH), sub: u32::MAX };
        for event in &events {
            let follows = if event.id.main == last.main {
                last.sub.checked_add(1) == Some(event.id.sub)
            } else {
                event.id.sub == 0
            };
            // A later compaction may have removed rows that this view needs. Sending the rest would skip
            // events without an error.
            if !follows || event.id.main > reached(last.main).next() {
                return None;
            }
            last = event.id;
        }
        let read = Slice::of(&events);
        let is_cut =
            !events.is_empty() && (ends_large || read.events >= budget.events || read.bytes >= budget.bytes);
        let through = if is_cut { last.main } else { reached(last.main) };
        (is_cut || through == self.view.revision()).then_some((events, through))
    }

    /// Cancels each watch of a group whose next revision is compacted. Returns whether the revision after the
    /// group's cursor is compacted.
    fn cancel_compacted(&mut self, group: &mut WatcherGroup, out: &mut Outlet<'_>) -> bool {
        let compact_revision = self.view.compact_revision();
        if group.cursor.next() >= compact_revision {
            return false;
        }
        for (member, interest, next_revision) in group.members() {
            if next_revision >= compact_revision {
                continue;
            }
            group.remove(&interest, member);
            let (stream_id, watch) = member;
            let stream = self.streams.get_mut(&stream_id).expect("the stream of a member");
            if stream.is_full(&self.limits, out.undrained) {
                stream.add_victim(watch, next_revision);
            } else {
                // The client must learn of the gap, so that it reads the current state again. Continuing
                // after the compaction would leave it with stale keys.
                stream.watches.remove(&watch);
                self.watches -= 1;
                self.long_key_bytes -= interest.keys.long_bytes();
                stream.emit(stream_id, compacted(watch, compact_revision), out);
            }
        }
        // The remaining watches need no revision before the compact revision.
        group.cursor = Revision(compact_revision.0 - 1);
        true
    }

    /// Adds the watches of all groups whose cursor lies within the slice, so that one read serves them all.
    fn merge_passed(&mut self, group: &mut WatcherGroup, id: GroupId, through: Revision) {
        while let Some((&cursor, &other)) = self.by_cursor.range(group.cursor..through).next() {
            self.by_cursor.remove(&cursor);
            self.schedule.remove(Group::Unsynced(other));
            let passed = self.unsynced.remove(&other).expect("each cursor has a group");
            move_members(&mut self.streams, &passed, group, SyncState::Unsynced(id));
        }
    }

    /// Sends a slice to the watches of a group that want some of its events. `through` is the end of a slice
    /// of history. If the matches or the previous key-values exceed their limit, only the first events are sent.
    /// If the store cannot be read, nothing is sent. The slice has only one event of the revision `large`.
    fn deliver(
        &mut self,
        group: &mut WatcherGroup,
        (mut events, large): (&[Event], Option<Revision>),
        mut through: Option<Revision>,
        out: &mut Outlet<'_>,
    ) -> Result<Delivered, RequestError> {
        let (mut matched, matched_end) = group.matched(events, self.limits.slice_matches);
        let held = &events[..events.partition_point(|event| Some(event.id.main) != large).min(matched_end)];
        let Previous { versions: previous, bytes: previous_bytes, end } =
            self.read_previous(&matched, held, out.undrained.large_bytes(&self.limits))?;
        if let (0, Some(first)) = (end, events.first()) {
            return self.deliver_unread(group, first.id.main, through.is_some(), out);
        }
        let mut delivered = Delivered { through: None, previous_bytes };
        if end < events.len() {
            events = &events[..end];
            delivered.through = events.last().map(|event| event.id.main);
            through = through.and(delivered.through);
            (matched, _) = group.matched(events, usize::MAX);
        }
        let current = decompress(&matched, events)?;
        let store_revision = through.map(|_| self.view.revision());
        let sent_events: usize =
            matched.iter().map(|set| set.places.len() * set.members.iter().count()).sum();
        let merges = through.is_some() || sent_events > self.limits.unmerged_events;
        let revisions = if merges { self.limits.catch_up_revisions.max(1) } else { 1 };
        let mut victims: Vec<(WatcherId, Revision)> = Vec::new();
        for set in &matched {
            // Chunks by index of the first event. Watches share them unless they start within the slice.
            let mut shared: BTreeMap<usize, Vec<EventChunk>> = BTreeMap::new();
            for (member, next_revision) in set.members.iter() {
                // A watch may start in the future, or come from a group that was further ahead. It must not
                // get the events before its own next revision.
                let first = set.places.partition_point(|&place| events[place].id.main < next_revision);
                if first == set.places.len() {
                    continue;
                }
                let bytes = out.undrained.stream_limit(&self.limits).min(self.limits.response_bytes);
                let most = ChunkLimits { revisions, bytes };
                let chunks = shared.entry(first).or_insert_with(|| {
                    Self::chunks(&set.places[first..], set.needs.prev_kv, events, (&current, &previous), most)
                });
                let (stream_id, _) = member;
                let stream = self.streams.get_mut(&stream_id).expect("the stream of a member");
                if let Some(next_revision) =
                    stream.send_chunks(member, chunks, &self.limits, (through, store_revision), out)
                {
                    victims.push((member, next_revision));
                }
            }
        }
        self.add_victims(group, victims);
        Ok(delivered)
    }

    /// Sends one large revision, but holds none of its events.
    fn deliver_unread(
        &mut self,
        group: &mut WatcherGroup,
        revision: Revision,
        is_history: bool,
        out: &mut Outlet<'_>,
    ) -> Result<Delivered, RequestError> {
        let store_revision = if is_history { self.view.revision() } else { revision };
        let claim = self.view.claim();
        let mut victims = Vec::new();
        for (members, fragments) in measure(&*self.view, group, revision, self.limits.fragment_bytes)? {
            for ((id, watch), _) in members.iter().filter(|(_, next_revision)| *next_revision <= revision) {
                let stream = self.streams.get_mut(&id).expect("the stream of a member");
                if stream.is_full(&self.limits, out.undrained) {
                    victims.push(((id, watch), revision));
                } else {
                    let head = WatchResponse { revision, store_revision, watch, ..WatchResponse::default() };
                    stream.send_unread(id, &head, (&fragments, &claim), out);
                }
            }
        }
        self.add_victims(group, victims);
        // That was the work of a whole slice, at least.
        Ok(Delivered { through: Some(revision), previous_bytes: self.limits.slice_bytes })
    }

    fn add_victims(&mut self, group: &mut WatcherGroup, victims: Vec<(WatcherId, Revision)>) {
        for (member, next_revision) in victims {
            let (stream_id, watch) = member;
            let stream = self.streams.get_mut(&stream_id).expect("the stream of a member");
            group.remove(&stream.watches[&watch].interest, member);
            stream.add_victim(watch, next_revision);
        }
    }

    /// Reads the previous key-values that watches asked for, by index of the event. Stops at the end of a
    /// revision after `slice_bytes`, and before a revision with more than `large_bytes`.
    fn read_previous(
        &self,
        matched: &[Matched<'_>],
        events: &[Event],
        large_bytes: usize,
    ) -> Result<Previous, RequestError> {
        let wanted: BTreeSet<usize> = matched
            .iter()
            .filter(|set| set.needs.prev_kv)
            .flat_map(|set| set.places.iter().copied())
            .collect();
        let places: Vec<usize> = wanted.range(..events.len()).copied().collect();
        let changes: Vec<&Event> = places.iter().map(|place| &events[*place]).collect();
        let read = self.view.before(&changes, self.limits.slice_bytes, large_bytes)?;
        let unread = places.get(read.len()).map(|place| events[*place].id.main);
        let end =
            unread.map_or(events.len(), |unread| events.partition_point(|event| event.id.main < unread));
        let versions: BTreeMap<_, _> =
            places.into_iter().zip(read).filter_map(|(place, kv)| Some((place, kv?))).collect();
        Ok(Previous { bytes: versions.values().map(|kv| kv.0.len()).sum(), versions, end })
    }

    /// Groups the events at these indexes into responses.
    fn chunks(
        places: &[usize],
        prev_kv: bool,
        events: &[Event],
        (current, previous): (&[EncodedKeyValue], &BTreeMap<usize, EncodedKeyValue>),
        limits: ChunkLimits,
    ) -> Vec<EventChunk> {
        let event_at = |&place: &usize| {
            let Event { id, kind, .. } = &events[place];
            let prev_kv = previous.get(&place).filter(|_| prev_kv).cloned();
            (id.main, WatchEvent { kind: *kind, kv: current[place].clone(), prev_kv })
        };
        chunks(places.iter().map(event_at).collect(), limits)
    }

    /// Checks invariants that are cheap enough for every step.
    fn check_invariants(&self) {
        let Self { synced, view, unsynced, by_cursor, schedule, .. } = self;
        assert!(
            synced.cursor <= view.revision(),
            "the synced group is at {}, beyond the view at {}",
            synced.cursor,
            view.revision()
        );
        assert!(self.watches <= self.limits.hub_watches, "{} watches exceed the hub's limit", self.watches);
        assert_eq!(unsynced.len(), by_cursor.len(), "two groups at one revision");
        assert_eq!(
            schedule.len(),
            unsynced.len() + usize::from(!self.is_synced_current()),
            "exactly the groups with events to read are scheduled"
        );
        if let Some((cursor, _)) = by_cursor.last_key_value() {
            assert!(
                *cursor < synced.cursor,
                "an unsynced group is at {cursor}, the synced group at {}",
                synced.cursor
            );
        }
        // This check visits every watch, and a release build of the whole workspace has the feature, too. The
        // simulator has fewer watches than this.
        const CHECKED_WATCHES_MAX: usize = 128;
        let is_cheap = self.watches <= CHECKED_WATCHES_MAX;
        let is_checked = cfg!(debug_assertions) || (cfg!(feature = "test-hooks") && is_cheap);
        if is_checked && self.streams.len() <= 8 {
            self.check_sync_states();
        }
    }

    /// Checks that every watch is in exactly the group or state that it claims.
    fn check_sync_states(&self) {
        let mut synced_watches = 0;
        let mut unsynced_watches = 0;
        let mut victim_watches = 0;
        let mut long_key_bytes = 0;
        let mut ticks = 0;
        for (id, stream) in &self.streams {
            assert!(stream.watches.len() <= self.limits.stream_watches, "a stream with too many watches");
            assert!(stream.victims.is_empty() || stream.undrained_bytes > 0, "victims on a drained stream");
            assert!(stream.tick.is_none_or(|at| self.ticks.contains(&(at, *id))), "a tick is not planned");
            ticks += usize::from(stream.tick.is_some());
            let lacks_tick = stream.tick.is_none() && !self.limits.progress_interval.is_zero();
            for (watch, watcher) in &stream.watches {
                assert!(!(watcher.progress_notify && lacks_tick), "watch {watch} gets no progress");
                long_key_bytes += watcher.interest.keys.long_bytes();
                match watcher.sync_state {
                    SyncState::Synced => synced_watches += 1,
                    SyncState::Unsynced(id) => {
                        assert!(self.unsynced.contains_key(&id), "watch {watch} is in no group");
                        unsynced_watches += 1;
                    }
                    SyncState::Victim => {
                        assert!(stream.victims.contains_key(watch), "victim {watch} has no revision");
                        victim_watches += 1;
                    }
                }
            }
        }
        assert_eq!((long_key_bytes, ticks), (self.long_key_bytes, self.ticks.len()), "long keys and ticks");
        self.synced.check_invariants();
        let unsynced: usize = self.unsynced.values().map(WatcherGroup::len).sum();
        let victims: usize = self.streams.values().map(|stream| stream.victims.len()).sum();
        assert_eq!(
            (synced_watches, unsynced_watches, victim_watches),
            (self.synced.len(), unsynced, victims),
            "counts of synced watches, unsynced watches and victims"
        );
        assert!(self.unsynced.values().all(|group| !group.is_empty()), "an empty group");
        assert_eq!(self.watches, synced_watches + unsynced_watches + victim_watches, "count of all watches");
        assert_eq!(
            self.undrained_bytes,
            self.streams.values().map(|stream| stream.undrained_bytes).sum(),
            "undrained bytes of all streams"
        );
    }
}

/// Whether a watch has received everything up to the newest revision and has reached its start revision.
fn has_all(watcher: &Watcher, is_synced_current: bool, revision: Revision) -> bool {
    // A client resumes after the revision of the last notification. One from before the start revision would
    // bring it events that it did not ask for (etcd's issue 20221).
    watcher.sync_state == SyncState::Synced && is_synced_current && watcher.start_revision <= revision
}

fn canceled(revision: Revision, watch: WatchId, reason: Canceled) -> WatchResponse {
    WatchResponse { revision, watch, canceled: Some(reason), ..WatchResponse::default() }
}

fn compacted(watch: WatchId, compact_revision: Revision) -> WatchResponse {
    WatchResponse { watch, canceled: Some(Canceled::Compacted(compact_revision)), ..WatchResponse::default() }
}

/// Checks a request and assigns a watch id. `limit` is a limit that is already reached.
fn check_request(
    stream: &mut Stream,
    request: &WatchRequest,
    limit: Option<WatchLimit>,
    auth: &Auth,
) -> Result<(WatchId, Interest), Canceled> {
    // This is first, so that the host can tell from the response whether it has counted the watch.
    if request.lacks_memory {
        return Err(Canceled::TooManyWatches(WatchLimit::Memory));
    }
    if request.start_revision < Revision(0) {
        return Err(Canceled::NegativeStart);
    }
    auth.check_read(request.caller, &request.range).map_err(Canceled::Forbidden)?;
    auth.check_login(request.caller, request.login).map_err(Canceled::Forbidden)?;
    let interest = Interest::new(request).ok_or(Canceled::EmptyRange)?;
    if let Some(limit) = limit {
        return Err(Canceled::TooManyWatches(limit));
    }
    let watch = stream.pick_id(request.watch).ok_or(Canceled::DuplicateId)?;
    Ok((watch, interest))
}

fn move_members(
    streams: &mut BTreeMap<StreamId, Stream>,
    from: &WatcherGroup,
    into: &mut WatcherGroup,
    sync_state: SyncState,
) {
    for (member, interest, next_revision) in from.members() {
        into.add(&interest, member, next_revision);
        let (stream_id, watch) = member;
        let watcher = streams.get_mut(&stream_id).and_then(|stream| stream.watches.get_mut(&watch));
        watcher.expect("a known watch").sync_state = sync_state;
    }
}
