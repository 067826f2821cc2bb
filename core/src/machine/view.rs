//! An immutable view of the whole state, for readers.

use super::ImportCheck;
use super::earlier::Earlier;
use super::size::StateSize;
use crate::cluster::feature_level::{FeatureLevel, FeatureLevels};
use crate::cluster::lineage::Lineage;
use crate::command::{
    Alarm, AlarmKind, COMMAND_BYTES, Command, CompareTarget, Member, MemberAttributes, Op, OpReply, Prepared,
    Range, RangeReply, RequestError, SizeLimit, SortTarget, Txn, TxnReply, prepare, raft_request_bytes,
};
use crate::history::{Loss, Outline};
use crate::kv::auth::{Auth, AuthChange, AuthError, Caller};
use crate::kv::lease::{Lease, LeaseCounts};
use crate::kv::mvcc::cost::{self, Older};
use crate::kv::mvcc::hash::RunningHash;
use crate::kv::mvcc::scrub::hash_kv;
use crate::kv::mvcc::stop::Stop;
use crate::kv::mvcc::store::{KeyBounds, Store};
use crate::kv::mvcc::unread::resume;
use crate::kv::mvcc::{EncodedKeyValue, Event, KvHash, Meter, OpCounts, Unread, at_once, read, sort, txn};
use crate::kv::quota::{QuotaChange, Quotas};
use crate::storage::{ReadFailed, StateReader};
use crate::types::entry::Configuration;
use crate::types::{KeyRange, LeaseId, LogId, MemberId, Revision};
use crate::v2::{self, Listing, NodePath, Space, WatchPoint};
use crate::watch::slice::Slice;
use crate::watch::{UnreadEvents, WatchEvent};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    vec::Vec,
};
use bytes::Bytes;

/// An immutable state of the whole store, shared by readers. Cloning is cheap, but a view keeps its state in
/// memory and on disk.
///
/// If a read from the state store fails here, only that request gets an error, because another member may be
/// able to serve it. In contrast, a failed read while applying an entry stops the member.
#[derive(Clone, Debug)]
pub struct View<R: StateReader> {
    pub(crate) store: Store<R>,
    pub(super) earlier: Earlier<R>,
    pub(super) compaction_hashes: Arc<[KvHash]>,
    pub(super) applied: LogId,
    pub(super) configuration: Arc<Configuration>,
    pub(super) attributes: Arc<BTreeMap<MemberId, MemberAttributes>>,
    pub(super) history: Outline,
    pub(super) loss: Option<Loss>,
    pub(super) alarms: Arc<[Alarm]>,
    pub(super) removed: Arc<BTreeSet<MemberId>>,
    pub(super) founders: u64,
    pub(super) lineage: Arc<Lineage>,
    pub(super) digest: RunningHash,
    pub(super) is_diverged: bool,
    pub(super) levels: FeatureLevels,
    pub(super) supported_level: FeatureLevel,
    pub(super) v2: Space,
    pub(super) auth: Arc<Auth>,
    pub(super) quotas: Quotas,
    pub(super) import_check: Option<ImportCheck>,
}

/// The index of the v2 tree before its first change. As in etcd, adding each founding member and publishing
/// its name count as changes.
pub(super) const fn v2_fresh_index(founders: u64) -> u64 {
    founders * 2 + 1
}

/// The members, ordered by id. In a joint configuration, only those that remain.
pub(super) fn members(
    configuration: &Configuration,
    attributes: &BTreeMap<MemberId, MemberAttributes>,
) -> Vec<Member> {
    let stays = |id: &MemberId| configuration.voters.contains(id) || configuration.learners.contains(id);
    let of = |(id, peer_urls): (&MemberId, &Vec<_>)| {
        let attributes = attributes.get(id);
        Member {
            id: *id,
            name: attributes.map(|a| a.name.clone()).unwrap_or_default(),
            peer_urls: peer_urls.clone(),
            client_urls: attributes.map(|a| a.client_urls.clone()).unwrap_or_default(),
            is_learner: configuration.learners.contains(id),
        }
    };
    configuration.peer_urls.iter().filter(|(id, _)| stays(id)).map(of).collect()
}

fn request_error(stop: Stop) -> RequestError {
    match stop {
        Stop::Rejected(error) => error.into(),
        Stop::Failed(failed) => unreadable(failed),
    }
}

fn unreadable(_: ReadFailed) -> RequestError {
    RequestError::StorageFailed
}

impl<R: StateReader> View<R> {
    /// The newest revision; 1 in a fresh store.
    #[must_use]
    pub fn revision(&self) -> Revision {
        self.store.revision
    }

    /// The oldest readable revision; -1 before the first compaction.
    #[must_use]
    pub fn compact_revision(&self) -> Revision {
        self.store.compact_revision
    }

    /// The revision at which an operator began this history: by a restore, by an import, or by bumping the
    /// revision after a lost quorum. It is the only revision that may have no changes. 0 if there was none.
    #[must_use]
    pub fn imported_through(&self) -> Revision {
        self.store.imported_through
    }

    /// The last log entry that this state includes.
    #[must_use]
    pub fn applied(&self) -> LogId {
        self.applied
    }

    /// Returns an error if this state has diverged from a quorum's. The client must then ask another member.
    ///
    /// # Errors
    /// [`RequestError::Diverged`]
    pub fn check_not_diverged(&self) -> Result<(), RequestError> {
        if self.is_diverged { Err(RequestError::Diverged) } else { Ok(()) }
    }

    /// A hash over everything applied so far. Members that applied the same entries have equal digests;
    /// otherwise one of them has diverged.
    #[must_use]
    pub fn digest(&self) -> u128 {
        self.digest.value()
    }

    /// Ordered by id.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        members(&self.configuration, &self.attributes)
    }

    /// The names and client URLs that members have published. Views share the map until it changes.
    #[must_use]
    pub fn attributes(&self) -> &BTreeMap<MemberId, MemberAttributes> {
        &self.attributes
    }

    /// Ids of removed members. They are never used again.
    #[must_use]
    pub fn removed(&self) -> &BTreeSet<MemberId> {
        &self.removed
    }

    /// The short form of the entries through [`Self::applied`].
    #[must_use]
    pub const fn outline(&self) -> &Outline {
        &self.history
    }

    /// Where the newer data is, during the alarm [`AlarmKind::Superseded`].
    #[must_use]
    pub fn loss(&self) -> Option<Loss> {
        self.loss.filter(|_| self.is_superseded())
    }

    /// The applied configuration. Consensus may already use a newer one.
    #[must_use]
    pub fn configuration(&self) -> &Configuration {
        &self.configuration
    }

    /// The active alarms, ordered by member.
    #[must_use]
    pub fn alarms(&self) -> &[Alarm] {
        &self.alarms
    }

    /// Whether the alarm [`AlarmKind::Superseded`] is raised.
    #[must_use]
    pub fn is_superseded(&self) -> bool {
        self.alarms.iter().any(|alarm| alarm.kind == AlarmKind::Superseded)
    }

    /// The newest feature level that the release of this member supports.
    #[must_use]
    pub const fn supported_level(&self) -> FeatureLevel {
        self.supported_level
    }

    /// The feature levels of the cluster and of its members.
    #[must_use]
    pub fn feature_levels(&self) -> &FeatureLevels {
        &self.levels
    }

    /// Users, roles, and whether authentication is enabled.
    #[must_use]
    pub fn auth(&self) -> &Auth {
        &self.auth
    }

    /// Checks whether the caller may renew a lease.
    ///
    /// # Errors
    /// The caller may not write all keys of the lease.
    pub fn check_may_keep(&self, caller: Caller, lease: LeaseId) -> Result<(), RequestError> {
        Ok(self.auth.check_lease(caller, lease, self.store.lease_keys())?)
    }

    /// Checks whether the caller may list the keys of a lease.
    ///
    /// # Errors
    /// The caller may not read all of them.
    pub fn check_may_see_keys(&self, caller: Caller, lease: LeaseId) -> Result<(), RequestError> {
        Ok(self.auth.check_lease_keys(caller, lease, self.store.lease_keys())?)
    }

    /// Checks the permissions for a read-only txn.
    ///
    /// # Errors
    /// The caller may not read the range of a compare, or of an op in either branch.
    pub fn check_may_read(&self, caller: Caller, txn: &Txn) -> Result<(), RequestError> {
        Ok(self.auth.check_txn(caller, txn, self.store.lease_keys())?)
    }

    /// `Some` if the state is from files, and a quorum has not reported the same content yet. Clients must not
    /// be served from such a state.
    #[must_use]
    pub const fn import_check(&self) -> Option<&ImportCheck> {
        self.import_check.as_ref()
    }

    /// The history to which this state belongs.
    #[must_use]
    pub fn lineage(&self) -> &Lineage {
        &self.lineage
    }

    /// Whether the members are still those that have founded the cluster.
    pub(crate) fn has_only_founders(&self) -> bool {
        !self.is_diverged
            && self.removed.is_empty()
            && self.configuration.peer_urls.len() as u64 == self.founders
    }

    // The v2 tree.

    fn v2_fresh_index(&self) -> u64 {
        v2_fresh_index(self.founders)
    }

    /// The index of the v2 tree's last change.
    #[must_use]
    pub fn v2_index(&self) -> u64 {
        self.v2.index(self.v2_fresh_index())
    }

    /// Whether the log may have data of clients that this state no longer has. Only v3 keys have a history.
    #[must_use]
    pub fn may_have_dropped_data(&self) -> bool {
        self.compact_revision() > Revision(0)
            || self.v2_index() != self.v2_fresh_index()
            || self.auth().revision() != Auth::default().revision()
    }

    /// Changes of the v2 tree since this state was opened, for metrics.
    #[must_use]
    pub const fn v2_counts(&self) -> v2::Counts {
        self.v2.counts()
    }

    /// Users, roles and permissions of the v2 tree.
    #[must_use]
    pub const fn v2_auth(&self) -> v2::Auth<'_> {
        self.v2.auth()
    }

    /// A node of the v2 tree. A directory includes its direct children, or all descendants if `recursive`.
    /// Hidden nodes are left out.
    ///
    /// # Errors
    /// The node is missing, its path leads through a file, or its descendants exceed `bytes_max`.
    pub fn v2_get(&self, path: &NodePath, recursive: bool, bytes_max: u64) -> Result<Listing, v2::Error> {
        self.v2.get(path, recursive, bytes_max, self.v2_fresh_index())
    }

    /// An upper bound for the bytes that `v2_get` returns, for memory budgets.
    #[must_use]
    pub fn v2_listing_bytes(&self, path: &NodePath, recursive: bool) -> u64 {
        self.v2.listing_bytes(path, recursive)
    }

    /// Bytes that count against the quota: all versions that are not compacted, without compression, and
    /// [`Self::other_bytes`]. Takes constant time.
    #[must_use]
    pub fn size_bytes(&self) -> u64 {
        self.store.size.plain_bytes + self.other_bytes()
    }

    /// The sizes that decide about disk space and memory. Takes constant time.
    #[must_use]
    pub fn state_size(&self) -> StateSize {
        // A deleted key is in the revision table, in the index log, in the journal of each, and in a checkpoint.
        const COPIES: u64 = 5;
        const COPY_OVERHEAD_BYTES: u64 = 40;
        // Only the first tombstones of a command have rows. Then a checkpoint follows, next to the last one.
        const ROWS_BYTES_MAX: u64 = 8 << 20;
        let in_pieces = ROWS_BYTES_MAX + 2 * self.store.index_bytes();
        let keys = self.store.size.key_bytes + self.store.index.sum().count * COPY_OVERHEAD_BYTES;
        let has_peers = self.configuration().peer_urls.len() > 1;
        StateSize {
            stored_bytes: self.size_bytes(),
            // Other rows get a tombstone each, and are then merged.
            deletion_bytes: (COPIES * keys).min(in_pieces) + 2 * self.other_bytes(),
            snapshot_bytes: has_peers.then(|| self.snapshot_bytes()),
            memory_bytes: self.store.index_bytes() + 2 * self.other_bytes(),
            kept_bytes: self.store.kept_bytes,
            ..StateSize::default()
        }
    }

    /// The number and the bytes of the versions that a compaction at the newest revision would remove, roughly.
    /// Takes constant time.
    #[must_use]
    pub fn history_size(&self) -> (u64, u64) {
        (self.store.size.versions - self.key_count(), self.store.size.plain_bytes - self.live_bytes())
    }

    /// The approximate disk space of a copy of this state: its rows and its index.
    pub(super) fn snapshot_bytes(&self) -> u64 {
        const VERSION_OVERHEAD_BYTES: u64 = 40;
        let size = self.store.size;
        size.stored_bytes + size.key_bytes + size.versions * VERSION_OVERHEAD_BYTES + self.other_bytes()
    }

    /// The oldest version that a compaction at `revision` must still remove. Visits the whole index.
    #[cfg(feature = "test-hooks")]
    #[must_use]
    pub fn uncompacted(&self, revision: Revision) -> Option<crate::types::RevisionId> {
        let oldest = self.store.index.records().filter_map(|record| {
            let is_current = |id| record.live_at(revision).is_some_and(|current| current.id == id);
            record
                .versions()
                .next()
                .map(|oldest| oldest.id)
                .filter(|id| id.main < revision && !is_current(*id))
        });
        oldest.min()
    }

    /// Bytes that count against the quota in addition to key-values: the v2 tree, leases, users and roles.
    /// Takes constant time.
    #[must_use]
    pub fn other_bytes(&self) -> u64 {
        self.v2.bytes() + self.store.leases.bytes() + self.auth.bytes()
    }

    /// The first matching event of the v2 tree at or after index `from`, or `None` if there is none yet.
    /// Moves `from` past the checked events.
    ///
    /// # Errors
    /// The history no longer has all events from `from` on.
    pub fn v2_next_event(
        &self,
        point: &WatchPoint,
        from: &mut u64,
    ) -> Result<Option<Arc<v2::Event>>, v2::Error> {
        if self.is_diverged {
            return Ok(None);
        }
        self.v2.next_event(point, from, self.v2_fresh_index())
    }

    /// The number of keys. Takes constant time.
    #[must_use]
    pub fn key_count(&self) -> u64 {
        self.store.index.sum().count
    }

    /// Encoded bytes of all keys and values. Takes constant time, so it can be part of every response header.
    #[must_use]
    pub fn live_bytes(&self) -> u64 {
        self.store.index.sum().bytes
    }

    /// `None` if the lease has ended or was never granted.
    #[must_use]
    pub fn lease(&self, id: LeaseId) -> Option<Lease> {
        self.store.leases.get(id)
    }

    /// All leases, ordered by id.
    pub fn leases(&self) -> impl Iterator<Item = (LeaseId, Lease)> {
        self.store.leases.iter()
    }

    /// Takes constant time.
    #[must_use]
    pub fn lease_count(&self) -> u64 {
        self.store.leases.len()
    }

    /// Operations on keys since this state was opened, for metrics.
    #[must_use]
    pub fn op_counts(&self) -> OpCounts {
        self.store.counts
    }

    /// Changes of leases since this state was opened, for metrics.
    #[must_use]
    pub fn lease_counts(&self) -> LeaseCounts {
        self.store.leases.counts
    }

    /// The keys attached to a lease, ascending.
    pub fn lease_keys(&self, id: LeaseId) -> impl Iterator<Item = Bytes> {
        let mut key = Vec::new();
        self.store.lease_keys().of(id).map(move |record| Bytes::copy_from_slice(record.key_in(&mut key)))
    }

    /// Bytes of the keys attached to a lease, for memory budgets. Takes logarithmic time.
    #[must_use]
    pub fn lease_key_bytes(&self, id: LeaseId) -> u64 {
        self.store.leases.key_bytes(id)
    }

    /// Bytes of rows in memory: those that are not persisted yet, and recent ones kept for readers.
    #[must_use]
    pub fn cached_bytes(&self) -> u64 {
        self.store.cached_bytes()
    }

    /// The maximum number of keys that a command visits here, computed from the index in logarithmic time per
    /// op. For older revisions, it counts the keys that this member's index still has.
    #[must_use]
    pub fn cost(&self, command: &Command) -> u64 {
        cost::cost(&self.store, command, Older::AllIndexed)
    }

    /// Evaluates a range, or a txn whose ops are all ranges, in the slices of `meter` (etcd API, Range and
    /// Txn).
    ///
    /// # Errors
    /// A key is empty, a revision is compacted or in the future, or the state is diverged or unreadable. Any
    /// other op returns `KeyNotFound`, as an op of unknown kind does in etcd.
    pub async fn read(&self, op: &Op, mut meter: Meter) -> Result<OpReply, RequestError> {
        self.check_not_diverged()?;
        let reply = match op {
            Op::Range(request) => read::range(&self.store, request, &mut meter).await.map(OpReply::Range),
            Op::Txn(request) => txn::read(&self.store, request, &mut meter).await.map(OpReply::Txn),
            Op::Put(_) | Op::DeleteRange(_) => return Err(RequestError::KeyNotFound),
        };
        reply.map_err(request_error)
    }

    /// As [`Self::read`], at once and with a complete reply.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn range(&self, request: &Range) -> Result<RangeReply, RequestError> {
        self.check_not_diverged()?;
        at_once(read::range(&self.store, request, &mut Meter::unlimited())).map_err(request_error)
    }

    /// As [`Self::read`], at once and with a complete reply.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn read_txn(&self, request: &Txn) -> Result<TxnReply, RequestError> {
        self.check_not_diverged()?;
        at_once(txn::read(&self.store, request, &mut Meter::unlimited())).map_err(request_error)
    }

    /// About the most memory that [`Self::read`] needs for sorting. Takes logarithmic time per range.
    #[must_use]
    pub fn sort_bytes(&self, op: &Op) -> u64 {
        match op {
            Op::Range(request) => sort::memory_bytes(&self.store, request),
            Op::Txn(txn) => {
                txn.success.iter().chain(&txn.failure).map(|op| self.sort_bytes(op)).max().unwrap_or(0)
            }
            Op::Put(_) | Op::DeleteRange(_) => 0,
        }
    }

    /// Evaluates the [`OpReply::deferred`] ranges of a reply of this member, in the slices of `meter`. Each sees the
    /// state at its place in its txn.
    ///
    /// # Errors
    /// As [`Self::read_chunk`].
    pub async fn resume(&self, mut reply: OpReply, mut meter: Meter) -> Result<OpReply, RequestError> {
        for range in reply.deferred() {
            let deferred = range.unread.take().expect("a deferred range is unread");
            let store = self.state_with(deferred.revisions())?;
            resume(store, &deferred, range, &mut meter).await.map_err(unreadable)?;
        }
        Ok(reply)
    }

    /// The next key-values of a reply of this member: at least one, and none after the one that reaches `bytes`.
    /// Call it on the newest view, while [`Unread::bytes`] is above 0.
    ///
    /// # Errors
    /// The state is diverged or unreadable, or [`RequestError::ReadTooSlowly`].
    pub async fn read_chunk(
        &self,
        unread: &mut Unread,
        bytes: u64,
        meter: &mut Meter,
    ) -> Result<Vec<EncodedKeyValue>, RequestError> {
        unread.read(self.state_with(unread.revisions())?, bytes, meter).await.map_err(unreadable)
    }

    /// As [`Self::read_chunk`], for a response of a watch. The result may be empty.
    ///
    /// # Errors
    /// As [`Self::read_chunk`].
    pub async fn read_events(
        &self,
        unread: &mut UnreadEvents,
        bytes: u64,
        meter: &mut Meter,
    ) -> Result<Vec<WatchEvent>, RequestError> {
        unread.read(self.state_with(unread.revisions())?, bytes, meter).await.map_err(unreadable)
    }

    /// The newest state that has all versions of these revisions.
    fn state_with(&self, [oldest, newest]: [Revision; 2]) -> Result<&Store<R>, RequestError> {
        // The reply may belong to an applied write, and `Diverged` would tell the client that it had no effect.
        self.check_not_diverged().map_err(|_| RequestError::StorageFailed)?;
        let mut states = [&self.store].into_iter().chain(self.earlier.states());
        let found = states.find(|store| store.complete_from <= oldest && newest <= store.revision);
        found.ok_or(RequestError::ReadTooSlowly)
    }

    /// Reads all that is unread in a reply, at once.
    ///
    /// # Errors
    /// As [`Self::read_chunk`].
    pub fn complete(&self, mut reply: OpReply) -> Result<OpReply, RequestError> {
        if !reply.deferred().is_empty() {
            reply = at_once(self.resume(reply, Meter::unlimited()))?;
        }
        reply.fill(&mut |mut unread| {
            let mut kvs = Vec::new();
            while unread.bytes() > 0 {
                kvs.extend(at_once(self.read_chunk(&mut unread, u64::MAX, &mut Meter::unlimited()))?);
            }
            Ok::<_, RequestError>(kvs)
        })?;
        Ok(reply)
    }

    /// Changes after revision `after` in order, up to `limit` changes or about `bytes` of key-values. Never
    /// splits a revision, so it may return more. Changes before the compact revision are missing once
    /// compaction has removed them.
    ///
    /// # Errors
    /// The state is diverged or unreadable.
    pub fn events(&self, after: Revision, limit: usize, bytes: usize) -> Result<Vec<Event>, RequestError> {
        Slice { events: limit, bytes }.read(self, after, usize::MAX).map(|(events, _)| events)
    }

    /// A hash over the key-values readable at the compact revision and every later change up to `revision` (0
    /// means the newest). It is equal on every member and does not depend on background compaction. Reads
    /// every value, so it must not run on a thread that serves requests.
    ///
    /// At the revisions of the last compactions, the hash from before the compaction is returned from memory.
    ///
    /// # Errors
    /// The revision is compacted or in the future, or the state is diverged or unreadable.
    pub fn hash_kv(&self, revision: Revision) -> Result<KvHash, RequestError> {
        at_once(self.hash_kv_in_slices(revision, Meter::unlimited()))
    }

    /// As [`Self::hash_kv`], in the slices of `meter`.
    ///
    /// # Errors
    /// As [`Self::hash_kv`].
    pub async fn hash_kv_in_slices(
        &self,
        revision: Revision,
        mut meter: Meter,
    ) -> Result<KvHash, RequestError> {
        self.check_not_diverged()?;
        if let Some(hash) = self.compaction_hashes.iter().find(|hash| hash.hash_revision == revision) {
            return Ok(*hash);
        }
        hash_kv(&self.store, revision, &mut meter).await.map_err(request_error)
    }
}

/// Prepares a valid command, unless the caller may not send it, it is too large, or it would visit too many
/// keys.
///
/// `request_bytes` is the size of the protobuf request. The limit `request_bytes_max` applies to it as in
/// etcd, see [`raft_request_bytes`].
///
/// # Errors
/// [`RequestError::RequestTooLarge`], [`RequestError::UpgradeNotFinalized`], or an error of [`View::check_may`],
/// [`View::check_cost`] or [`View::check_sizes`].
pub fn check_and_prepare<R: StateReader>(
    view: &View<R>,
    member: MemberId,
    caller: Caller,
    command: &Command,
    request_bytes: usize,
    request_bytes_max: usize,
) -> Result<Prepared, RequestError> {
    let permission = view.check_may(caller, command);
    // As in etcd, errors are reported in this order: an invalid token, a request that is too large, any other
    // problem with the caller.
    if permission != Err(RequestError::Auth(AuthError::InvalidToken))
        && raft_request_bytes(member, request_bytes) > request_bytes_max
    {
        return Err(RequestError::RequestTooLarge);
    }
    permission?;
    // The level never falls, so the command is still allowed when it is applied.
    if command.feature_level() > view.feature_levels().cluster() {
        return Err(RequestError::UpgradeNotFinalized);
    }
    view.check_cost(command)?;
    let [kept_bytes, _] = view.check_sizes(command)?;
    let mut prepared = prepare(caller, command);
    if kept_bytes > 0 {
        prepared.growth_bytes += kept_bytes;
        prepared.kept_bytes = cost::kept_bytes(&view.store, command);
    }
    if prepared.command.len() > COMMAND_BYTES { Err(RequestError::RequestTooLarge) } else { Ok(prepared) }
}

impl<R: StateReader> View<R> {
    /// Returns an error if the caller lacks permission for a command. Call it before proposing. The command
    /// is checked again when it is applied, on the state that all members share.
    ///
    /// # Errors
    /// [`RequestError::Auth`]
    pub fn check_may(&self, caller: Caller, command: &Command) -> Result<(), RequestError> {
        Ok(self.auth().check_command(caller, command, self.store.lease_keys())?)
    }

    /// Returns an error for a command that would visit more keys than allowed (see
    /// [`crate::command::COMMAND_KEYS_MAX`]). Call it before proposing. The command is checked again when it
    /// is applied, on the state that all members share.
    ///
    /// # Errors
    /// [`RequestError::TooManyKeys`], or [`RequestError::Diverged`].
    pub fn check_cost(&self, command: &Command) -> Result<(), RequestError> {
        self.check_not_diverged()?;
        cost::check(&self.store, command, Older::AllIndexed).map_err(RequestError::from)
    }

    /// Returns the bytes of stored values that a valid command writes again, and of those that it compares.
    ///
    /// # Errors
    /// [`RequestError::TooLarge`] with the first bound that the command exceeds.
    pub fn check_sizes(&self, command: &Command) -> Result<[u64; 2], RequestError> {
        let mut kept = 0;
        let mut compared = 0;
        match command {
            Command::Auth(AuthChange::AddUser { name, .. } | AuthChange::AddRole { name }) => {
                SizeLimit::NAME.check(name.len() as u64)?;
                SizeLimit::USERS.check(self.auth().bytes())?;
            }
            Command::Auth(AuthChange::GrantRole { .. } | AuthChange::GrantPermission { .. }) => {
                SizeLimit::USERS.check(self.auth().bytes())?;
            }
            Command::Quota(QuotaChange::Set(quota)) => {
                SizeLimit::QUOTA_PREFIX.check(quota.prefix.len() as u64)?;
                SizeLimit::QUOTAS.check(self.quotas.bytes_with(quota))?;
            }
            Command::Alarm(change)
                if change.active && !self.configuration().contains(change.alarm.member) =>
            {
                SizeLimit::ALARMS.check(size_of_val(self.alarms()) as u64)?;
            }
            Command::Put(put) if put.ignore_value => return Ok([self.value_bytes(&put.key), 0]),
            Command::Txn(txn) => self.add_sizes(txn, &mut kept, &mut compared),
            _ => {}
        }
        SizeLimit::KEPT_VALUES.check(kept)?;
        SizeLimit::COMPARED_VALUES.check(compared.saturating_sub(self.live_bytes()))?;
        Ok([kept, compared])
    }

    fn add_sizes(&self, txn: &Txn, kept: &mut u64, compared: &mut u64) {
        let bytes = |range: &KeyRange| self.store.measure(&KeyBounds::of(range)).bytes;
        let of_values =
            txn.compare.iter().filter(|compare| matches!(compare.target, CompareTarget::Value(_)));
        *compared += of_values.map(|compare| bytes(&compare.range)).sum::<u64>();
        for op in txn.success.iter().chain(&txn.failure) {
            match op {
                Op::Put(put) if put.ignore_value => *kept += self.value_bytes(&put.key),
                Op::Range(range) if range.sort_target == SortTarget::Value => {
                    *compared += bytes(&range.range)
                }
                Op::Txn(nested) => self.add_sizes(nested, kept, compared),
                _ => {}
            }
        }
    }

    fn value_bytes(&self, key: &[u8]) -> u64 {
        self.store.index.get(key).and_then(|record| record.live()).map_or(0, |version| version.length.into())
    }
}
