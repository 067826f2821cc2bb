//! Applies committed commands to the state. The result depends only on the command and the state, never on
//! anything local.
//!
//! A command results in a reply that is equal on every member, or in a failure that stops this member. The
//! two have different types. A reply is a [`Reply`] or an [`ApplyError`]. A failure, such as an error while
//! reading the state store, is never converted to either of them.

use super::earlier::Earlier;
use super::view::{View, members, v2_fresh_index};
use super::{ApplyObserver, ImportCheck, MachineLimits, tables};
use crate::cluster::feature_level::{FeatureLevel, FeatureLevels, LevelAnnouncement};
use crate::cluster::lineage::{Lineage, LineageStep};
use crate::command::{
    Alarm, AlarmChange, AlarmKind, ApplyError, BumpRevision, Command, Compact, ConfirmedLog, Header,
    MemberAttributes, OpReply, Reply, RequestError, Superseded, Txn, ValueForm, decode_stored,
};
use crate::history::{Begins, Chain, Loss, Mark, Outline, Point};
use crate::kv::auth::{self, Auth, AuthChange, Subjects};
use crate::kv::lease::LeaseChange;
use crate::kv::mvcc::KvHash;
use crate::kv::mvcc::cost::{self, Older};
use crate::kv::mvcc::deletion::Deletion;
use crate::kv::mvcc::hash::RunningHash;
use crate::kv::mvcc::hash_kv::HashWalk;
use crate::kv::mvcc::index_log::IndexLog;
use crate::kv::mvcc::recorder::Recorder;
use crate::kv::mvcc::stop::Stop;
use crate::kv::mvcc::store::Store;
use crate::kv::mvcc::txn::{self, TxnWriter};
use crate::kv::quota::ledger::Ledger;
use crate::storage::{RowOp, StateReader, WriteBatch};
use crate::types::entry::{Configuration, Entry, MemberHistory, Payload};
use crate::types::{Incarnation, LogId, LogIndex, MemberId, RequestId, Revision, WallMs};
use crate::v2::{self, GuardedChange, SpaceWriter};
use crate::wal::BOOTSTRAP_TERM;
use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    sync::Arc,
    vec::Vec,
};
use bytes::BytesMut;

/// A failure after which this member must stop.
#[derive(Debug)]
pub(super) struct Fatal(pub String);

/// The reply to a request of this incarnation of this member.
pub(super) type OwnReply = (RequestId, Result<Reply, RequestError>);

/// The replicated state, and the rows written since the last flush.
#[derive(Debug)]
pub(super) struct Applier<R: StateReader> {
    /// The member and incarnation whose requests get a reply.
    pub own_requests: (MemberId, Incarnation),
    pub store: Store<R>,
    pub index_log: IndexLog,
    /// The form of the values in the command that is being applied.
    pub values: ValueForm,
    pub applied: LogId,
    /// That of `applied`.
    pub chain: Chain,
    /// See [`Outline::changed`].
    pub changed: Point,
    begins: Begins,
    loss: Option<Loss>,
    /// A hash over every applied entry and the rows it wrote.
    pub digest: RunningHash,
    /// The digest at each entry whose index is a multiple of `digest_entries`, until
    /// [`super::Machine::take_marks`] returns them.
    pub marks: Vec<(LogIndex, u128)>,
    digest_entries: u64,
    reply_bytes: u64,
    tombstone_bytes: usize,
    /// The newest feature level that this release supports.
    supported_level: FeatureLevel,
    levels: FeatureLevels,
    /// The state differs from that of a quorum, or was lost, and must not be used.
    pub is_diverged: bool,
    pub configuration: Option<Arc<Configuration>>,
    attributes: Arc<BTreeMap<MemberId, MemberAttributes>>,
    /// See [`ConfirmedLog`].
    confirmed: BTreeMap<MemberId, LogId>,
    pub alarms: BTreeSet<Alarm>,
    removed: Arc<BTreeSet<MemberId>>,
    pub founders: u64,
    pub lineage: Arc<Lineage>,
    /// Whether [`Self::history`] has changed since the last flush.
    pub has_new_history: bool,
    pub v2: SpaceWriter,
    pub auth: Arc<Auth>,
    pub ledger: Ledger,
    /// `None` unless the state is from files and was not compared yet.
    pub import_check: Option<ImportCheck>,
    /// Rows since the last flush.
    pub batch: WriteBatch,
    /// See [`Recorder::row_keys`].
    row_keys: BytesMut,
    /// Changes to leases since the last flush.
    pub lease_changes: Vec<LeaseChange>,
    /// The hash of the last compaction, to be computed in the background.
    pub compaction: Option<HashWalk>,
    pub observer: Option<Box<dyn ApplyObserver>>,
}

impl<R: StateReader> Applier<R> {
    pub fn new(
        own_requests: (MemberId, Incarnation),
        (store, index_log): (Store<R>, IndexLog),
        tables: tables::Tables,
        v2: SpaceWriter,
        limits: MachineLimits,
    ) -> Self {
        let mut batch = WriteBatch::default();
        if !tables.has_format {
            tables::write_format(&mut batch);
        }
        let mut ledger = tables.ledger;
        if tables.import_check.is_none() {
            ledger.recount(&store.index);
        }
        Self {
            own_requests,
            store,
            index_log,
            values: ValueForm::Plain,
            applied: tables.applied.applied,
            chain: tables.chain,
            changed: tables.changed,
            begins: tables.begins,
            loss: tables.loss,
            digest: tables.applied.digest,
            marks: Vec::new(),
            digest_entries: limits.digest_entries,
            reply_bytes: limits.reply_bytes,
            tombstone_bytes: limits.tombstone_bytes,
            supported_level: limits.feature_level,
            levels: tables.levels,
            is_diverged: tables.is_diverged,
            configuration: tables.configuration.map(Arc::new),
            attributes: Arc::new(tables.attributes),
            confirmed: tables.confirmed,
            alarms: tables.alarms,
            removed: Arc::new(tables.removed),
            founders: tables.founders,
            lineage: Arc::new(tables.lineage),
            has_new_history: false,
            v2,
            auth: Arc::new(tables.auth),
            ledger,
            import_check: tables.import_check,
            batch,
            row_keys: BytesMut::new(),
            lease_changes: Vec::new(),
            compaction: None,
            observer: None,
        }
    }

    pub const fn member(&self) -> MemberId {
        self.own_requests.0
    }

    /// Sets the configuration that a new cluster starts with. Returns `false` if there is a configuration
    /// already.
    pub fn bootstrap(&mut self, configuration: Configuration) -> bool {
        let is_fresh = self.configuration.is_none();
        if is_fresh {
            tables::CONFIGURATION.write(&configuration, &mut self.batch);
            self.founders = configuration.peer_urls.len() as u64;
            self.configuration = Some(Arc::new(configuration));
        }
        is_fresh
    }

    pub fn history(&self) -> MemberHistory {
        MemberHistory {
            started: self.attributes.keys().copied().collect(),
            removed: (*self.removed).clone(),
            lineage: self.lineage.id,
        }
    }

    fn point(&self) -> Point {
        Point { mark: Mark::new(self.applied, self.chain), revision: self.store.revision }
    }

    pub fn outline(&self) -> Outline {
        Outline { begins: self.begins.clone(), end: self.point(), changed: self.changed }
    }

    /// Differs after each change of the keys, the users or the quotas.
    fn content_version(&self) -> impl PartialEq + use<R> {
        let v2_index = self.v2.space().index(0);
        (
            self.store.revision,
            v2_index,
            self.auth.revision(),
            self.auth.is_enabled(),
            self.ledger.quotas.revision(),
        )
    }

    /// Makes an applied entry the last one of the history.
    fn extend_history(&mut self, entry: &Entry, has_changed: bool) {
        let begins = matches!(entry.payload, Payload::Begin(_)) || entry.id.term > self.applied.term;
        self.chain = self.point().mark.then(entry).chain;
        self.applied = entry.id;
        // Another member may have applied the entries without a chain under a release that recorded no history.
        if self.chain == Chain::default() {
            return;
        }
        if has_changed {
            self.changed = self.point();
        }
        if begins {
            self.begins.push(self.point());
            tables::BEGINS.write(&self.begins, &mut self.batch);
        }
    }

    pub fn snapshot(&self, compaction_hashes: Arc<[KvHash]>, earlier: Earlier<R>) -> View<R> {
        View {
            store: self.store.clone(),
            earlier,
            compaction_hashes,
            applied: self.applied,
            configuration: self.configuration.clone().unwrap_or_default(),
            attributes: Arc::clone(&self.attributes),
            history: self.outline(),
            loss: self.loss,
            alarms: self.alarms.iter().copied().collect(),
            removed: Arc::clone(&self.removed),
            founders: self.founders,
            lineage: Arc::clone(&self.lineage),
            v2: self.v2.space().clone(),
            auth: Arc::clone(&self.auth),
            quotas: self.ledger.quotas.clone(),
            import_check: self.import_check.clone(),
            digest: self.digest,
            is_diverged: self.is_diverged,
            levels: self.levels.clone(),
            supported_level: self.supported_level,
        }
    }

    /// Returns the rows since the last flush and, separately, the row with the applied index that makes them
    /// valid.
    pub fn take_batch(&mut self) -> (WriteBatch, tables::Applied) {
        self.index_log.flush(&mut self.batch);
        let mark =
            tables::Applied { applied: self.applied, revision: self.store.revision, digest: self.digest };
        (core::mem::take(&mut self.batch), mark)
    }

    /// Applies the next entry. Does nothing for an entry that was applied before. After an error the state is
    /// half changed and must not be used.
    pub fn apply(&mut self, entry: &Entry) -> Result<Option<OwnReply>, Fatal> {
        if entry.id.index <= self.applied.index {
            return Ok(None);
        }
        if entry.id.index != self.applied.index.next() {
            return Err(Fatal(format!("log entry {} does not follow entry {}", entry.id, self.applied)));
        }
        if let Some(v2_index) = entry.payload.request().and_then(RequestId::v2_index_of_etcd) {
            self.note_entry_of_etcd(v2_index);
        }
        let before = self.content_version();
        let reply = self.apply_payload(entry)?;
        self.levels
            .check(self.supported_level)
            .map_err(|error| Fatal(format!("entry {}: {error}", entry.id)))?;
        self.extend_history(entry, self.content_version() != before);
        self.digest.word(entry.id.index.0);
        if entry.id.index.0.is_multiple_of(self.digest_entries) && self.import_check.is_none() {
            self.marks.push((entry.id.index, self.digest.value()));
        }
        self.check_invariants();
        Ok(reply)
    }

    fn apply_payload(&mut self, entry: &Entry) -> Result<Option<OwnReply>, Fatal> {
        match &entry.payload {
            Payload::Empty | Payload::Begin(_) => Ok(None),
            Payload::Configuration { request, configuration } => {
                self.apply_configuration(entry.id, configuration);
                let own =
                    request.filter(|request| (request.member, request.incarnation) == self.own_requests);
                let reply = || Reply::Members(members(configuration, &self.attributes));
                Ok(own.map(|request| (request, Ok(reply()))))
            }
            Payload::Command { request, command } => {
                let (command, header, values) =
                    decode_stored(command).map_err(|error| Fatal(format!("entry {}: {error}", entry.id)))?;
                self.values = values;
                if let Command::Import(step) = &command {
                    self.apply_import_step(step)?;
                }
                let needs_reply = (request.member, request.incarnation) == self.own_requests;
                let reply = match self.apply_command(&command, (entry.id, header), needs_reply) {
                    Ok(reply) => Ok(reply),
                    Err(Stop::Rejected(error)) => Err(error),
                    Err(Stop::Failed(failed)) => return Err(Fatal(format!("entry {}: {failed}", entry.id))),
                };
                if let Some(observer) = &mut self.observer {
                    observer.applied(entry.id.index, &command, reply.as_ref().err().cloned());
                }
                Ok(needs_reply.then(|| (*request, reply.map_err(RequestError::from))))
            }
        }
    }

    fn apply_command(
        &mut self,
        command: &Command,
        (id, header): (LogId, Header),
        needs_reply: bool,
    ) -> Result<Reply, Stop> {
        self.check_alarms(command)?;
        self.auth.check_command(header.caller, command, self.store.lease_keys()).map_err(ApplyError::from)?;
        match command {
            Command::V2(_) | Command::V2Guarded(_) => self.admit(command, &[])?,
            Command::LeaseGrant(grant) => self.admit_lease(grant.lease, header.caller)?,
            _ => {}
        }
        match command {
            Command::Put(put) => {
                txn::check_put(&self.store, put)?;
                self.admit(command, &[])?;
                let reply = self.write(needs_reply, |writer| writer.put(put))?;
                Ok(OpReply::Put(reply).into_reply())
            }
            Command::DeleteRange(request) => {
                let reply = self.write(needs_reply, |writer| writer.delete_range(request))?;
                Ok(OpReply::DeleteRange(reply).into_reply())
            }
            Command::Txn(request) => self.apply_txn(command, request, needs_reply),
            Command::Compact(request) => Ok(self.compact(*request)?),
            Command::Alarm(change) => Ok(self.change_alarm(*change)),
            Command::Superseded(proof) => Ok(self.raise_superseded(proof)),
            Command::Publish(attributes) => Ok(self.publish(attributes)?),
            Command::ConfirmLog(confirmed) => Ok(self.confirm_log(*confirmed)?),
            Command::AnnounceLevel(announcement) => Ok(self.announce_level(*announcement)?),
            Command::V2(request) => Ok(self.change_v2(header.time, |tree, at, fresh, batch| {
                Reply::V2(tree.apply(at, fresh, request, batch))
            })),
            Command::V2Guarded(guarded) => Ok(self.change_v2_guarded(header.time, guarded)),
            Command::LeaseGrant(grant) => Ok(self.grant_lease(*grant, id)?),
            Command::LeaseRevoke(revoke) => self.revoke_lease(*revoke),
            Command::LeaseExpire(expire) => self.expire_lease(*expire, id),
            Command::LeaseCheckpoint(checkpoint) => Ok(self.checkpoint_leases(checkpoint, id)),
            Command::Auth(change) => Ok(self.change_auth(change)?),
            Command::BumpRevision(bump) => Ok(self.skip_revisions(*bump)?),
            Command::Lineage(step) => Ok(self.change_lineage(step)?),
            Command::FinalizeUpgrade(level) => {
                self.change_levels(|levels, members| levels.finalize(*level, members));
                Ok(Reply::Published)
            }
            Command::Quota(change) => Ok(self.change_quotas(change, header.time)),
            Command::Import(_) => Ok(Reply::Published),
        }
    }

    /// `request` is the content of `command`.
    fn apply_txn(&mut self, command: &Command, request: &Txn, needs_reply: bool) -> Result<Reply, Stop> {
        cost::check(&self.store, command, Older::AsNow)?;
        let path = txn::path(&self.store, request)?;
        txn::check(&self.store, request, &path)?;
        self.admit(command, &path)?;
        let reply = self.write(needs_reply, |writer| writer.txn(request, &path))?;
        Ok(OpReply::Txn(reply).into_reply())
    }

    fn change_v2_guarded(
        &mut self,
        time: Option<WallMs>,
        v2::Guarded { caller, change }: &v2::Guarded,
    ) -> Reply {
        self.change_v2(time, |tree, at, fresh, batch| match change {
            GuardedChange::Key { request, access } => {
                Reply::V2(tree.apply_for(caller, *access, at, fresh, request, batch))
            }
            GuardedChange::Auth(change) => Reply::V2Auth(tree.change_auth(caller, at, fresh, change, batch)),
        })
    }

    pub(super) fn write<T>(
        &mut self,
        needs_reply: bool,
        run: impl FnOnce(&mut TxnWriter<'_, R>) -> Result<T, Stop>,
    ) -> Result<T, Stop> {
        let Self { store, digest, index_log, batch, row_keys, .. } = self;
        let recorder = Recorder { digest, index_log, batch, row_keys };
        let deletion = Deletion::new(self.tombstone_bytes);
        run(&mut TxnWriter::new(
            store,
            recorder,
            deletion,
            self.values,
            needs_reply.then_some(self.reply_bytes),
        ))
    }

    /// Whether any member has raised an alarm of this kind.
    pub(super) fn is_raised(&self, kind: AlarmKind) -> bool {
        self.alarms.iter().any(|alarm| alarm.kind == kind || alarm.kind.public() == kind)
    }

    /// Raised alarms reject commands that would make things worse (etcd API, alarms): with a corrupt member
    /// no keys may change, and without space nothing may grow.
    fn check_alarms(&self, command: &Command) -> Result<(), ApplyError> {
        let raised = |kind| self.is_raised(kind);
        let changes_keys = match command {
            Command::Put(_)
            | Command::DeleteRange(_)
            | Command::Txn(_)
            | Command::Compact(_)
            | Command::V2Guarded(_)
            | Command::LeaseGrant(_)
            | Command::LeaseRevoke(_) => true,
            // Expired keys are deleted anyway. Otherwise the leader would propose their expiry again and
            // again.
            Command::V2(request) => request.change != v2::Change::Expire,
            _ => false,
        };
        if changes_keys && raised(AlarmKind::Corrupt) {
            return Err(ApplyError::Corrupt);
        }
        let costs = || match command {
            Command::Put(_) | Command::LeaseGrant(_) => true,
            Command::Txn(txn) => txn.has_put(),
            Command::V2(request) => matches!(request.change, v2::Change::Write(_)),
            Command::V2Guarded(guarded) => match &guarded.change {
                GuardedChange::Key { request, .. } => matches!(request.change, v2::Change::Write(_)),
                GuardedChange::Auth(change) => change.grows(),
            },
            _ => false,
        };
        if raised(AlarmKind::NoSpace) && costs() { Err(ApplyError::NoSpace) } else { Ok(()) }
    }

    fn compact(&mut self, request: Compact) -> Result<Reply, ApplyError> {
        if request.revision <= self.store.compact_revision {
            return Err(ApplyError::Compacted);
        }
        if request.revision > self.store.revision {
            return Err(ApplyError::FutureRevision);
        }
        // The hash covers the state before the compaction. Revision 0 would mean the newest one, so it gets
        // no hash.
        self.compaction = (request.revision.0 > 0).then(|| HashWalk::new(&self.store, request.revision));
        self.change_ledger(Ledger::settle);
        self.store.compact_revision = request.revision;
        self.write_small(|_, batch| tables::COMPACT_REVISION.write(&request.revision, batch));
        Ok(Reply::Compact { revision: self.store.revision })
    }

    /// The index of the v2 tree rises as much as the revision.
    fn skip_revisions(&mut self, bump: BumpRevision) -> Result<Reply, ApplyError> {
        // 0.1.0-rc.1 may have applied an entry without a chain at another member, and it has kept the index.
        if self.chain != Chain::default() {
            let mut batch = WriteBatch::default();
            self.v2.skip(bump.revisions.unsigned_abs(), v2_fresh_index(self.founders), &mut batch);
            self.absorb_small(batch);
        }
        self.bump_revision(bump)
    }

    pub(super) fn bump_revision(
        &mut self,
        BumpRevision { revisions }: BumpRevision,
    ) -> Result<Reply, ApplyError> {
        let bumped = Revision(self.store.revision.0.saturating_add(revisions));
        self.store.revision = bumped;
        self.store.imported_through = bumped;
        self.write_small(|_, batch| tables::IMPORTED.write(&bumped, batch));
        self.compact(Compact { revision: bumped, physical: false })
    }

    fn change_lineage(&mut self, step: &LineageStep) -> Result<Reply, ApplyError> {
        if let Some(next) = self.lineage.after(step, self.store.revision) {
            self.write_small(|_, batch| tables::LINEAGE.write(&next, batch));
            self.lineage = Arc::new(next);
            self.has_new_history = true;
            if let LineageStep::DrawAt(.., revision) = step
                && *revision > self.store.revision
            {
                self.skip_revisions(BumpRevision { revisions: revision.0 - self.store.revision.0 })?;
            }
        }
        Ok(Reply::Published)
    }

    fn change_alarm(&mut self, AlarmChange { alarm, active }: AlarmChange) -> Reply {
        let active = active && (alarm.kind != AlarmKind::DiskFull || !self.removed.contains(&alarm.member));
        let of_kind = |kind| Alarm { kind, ..alarm };
        let replaces = match alarm.kind {
            AlarmKind::NoSpace => self.alarms.remove(&of_kind(AlarmKind::DiskFull)),
            AlarmKind::Corrupt => self.alarms.remove(&of_kind(AlarmKind::Superseded)),
            AlarmKind::DiskFull | AlarmKind::Superseded => false,
        };
        let changed = if active {
            !self.alarms.contains(&of_kind(alarm.kind.public())) && self.alarms.insert(alarm)
        } else {
            self.alarms.remove(&alarm) || replaces
        };
        if changed {
            self.write_small(|state, batch| tables::ALARMS.write(&state.alarms, batch));
        }
        let alarms = if active || changed { alloc::vec![alarm] } else { Vec::new() };
        Reply::Alarm { revision: self.store.revision, alarms }
    }

    /// The first report with revisions stays for as long as the alarm, because a later one may know less.
    fn raise_superseded(&mut self, Superseded { holder, history }: &Superseded) -> Reply {
        let kind = AlarmKind::Superseded;
        let loss = Loss::between(&self.outline(), *holder, history.as_ref());
        let known = self.loss.filter(|_| self.is_raised(kind));
        if known.is_none_or(|known| known.revisions.is_none() && loss.revisions.is_some()) {
            self.loss = Some(loss);
            self.write_small(|_, batch| tables::LOSS.write(&loss, batch));
        }
        self.change_alarm(AlarmChange { alarm: Alarm { member: MemberId(0), kind }, active: true })
    }

    fn check_member(&self, member: MemberId) -> Result<(), ApplyError> {
        let is_known =
            self.configuration.as_ref().is_some_and(|members| members.peer_urls.contains_key(&member));
        if is_known { Ok(()) } else { Err(ApplyError::MemberNotFound) }
    }

    fn publish(&mut self, attributes: &MemberAttributes) -> Result<Reply, ApplyError> {
        self.check_member(attributes.member)?;
        Arc::make_mut(&mut self.attributes).insert(attributes.member, attributes.clone());
        self.has_new_history = true;
        self.write_small(|state, batch| tables::ATTRIBUTES.write(&state.attributes, batch));
        Ok(Reply::Published)
    }

    /// The confirmations of a member may be applied in another order than they were proposed, so the newest
    /// counts.
    fn confirm_log(&mut self, ConfirmedLog { member, last }: ConfirmedLog) -> Result<Reply, ApplyError> {
        self.check_member(member)?;
        let confirmed = self.confirmed.entry(member).or_default();
        *confirmed = last.max(*confirmed);
        self.write_small(|state, batch| tables::CONFIRMED.write(&state.confirmed, batch));
        Ok(Reply::Published)
    }

    fn announce_level(&mut self, announcement: LevelAnnouncement) -> Result<Reply, ApplyError> {
        self.check_member(announcement.member)?;
        self.change_levels(|levels, _| levels.announce(announcement));
        Ok(Reply::Published)
    }

    fn change_levels(&mut self, change: impl FnOnce(&mut FeatureLevels, &BTreeSet<MemberId>)) {
        let Some(configuration) = &self.configuration else { return };
        let before = self.levels.clone();
        let members = configuration.members().into_iter().collect();
        change(&mut self.levels, &members);
        self.levels.update(&members);
        if self.levels != before {
            self.write_small(|state, batch| tables::LEVELS.write(&state.levels, batch));
        }
    }

    /// Runs a change of the v2 tree at a given time. `change` also gets the tree's index before its first
    /// change.
    fn change_v2(
        &mut self,
        at: Option<WallMs>,
        change: impl FnOnce(&mut SpaceWriter, WallMs, u64, &mut WriteBatch) -> Reply,
    ) -> Reply {
        let at = at.unwrap_or(self.v2.space().time());
        let fresh = v2_fresh_index(self.founders);
        let mut batch = WriteBatch::default();
        let reply = change(&mut self.v2, at, fresh, &mut batch);
        self.absorb_small(batch);
        reply
    }

    fn change_auth(&mut self, change: &AuthChange) -> Result<Reply, ApplyError> {
        let before = Arc::clone(&self.auth);
        Arc::make_mut(&mut self.auth).change(change)?;
        let subjects = if self.import_check.is_some() {
            // Another member may have found the result of this entry in its database.
            self.auth = Arc::new(self.auth.as_imported());
            Subjects::all(&before, &self.auth)
        } else {
            Subjects::of(change, &before)
        };
        auth::write_changed(&before, &self.auth, &subjects, &mut self.batch);
        if self.chain == Chain::default() {
            // An entry without a chain may be part of a digest that 0.1.0-rc.1 has stored at another member.
            self.auth.hash_into(&mut self.digest);
        } else {
            self.auth.hash_sum_into(&mut self.digest);
        }
        Ok(Reply::AuthChanged { revision: self.store.revision })
    }

    fn apply_configuration(&mut self, at: LogId, configuration: &Configuration) {
        // 0.1.0-rc.1 has stored no departure. Its members restart with a later release, which has the same effect.
        let has_departure = self.chain != Chain::default() && self.has_departure(configuration);
        // Each bootstrap entry adds one founder, but the state has known all founders from the start. So a
        // founder that such an entry lacks has not been removed.
        if at.term <= BOOTSTRAP_TERM {
            self.founders = configuration.peer_urls.len() as u64;
        } else {
            self.note_removed(configuration);
        }
        self.write_small(|state, batch| tables::FOUNDERS.write(&state.founders, batch));
        let members = &configuration.peer_urls;
        if self.attributes.keys().any(|id| !members.contains_key(id)) {
            Arc::make_mut(&mut self.attributes).retain(|id, _| members.contains_key(id));
            self.write_small(|state, batch| tables::ATTRIBUTES.write(&state.attributes, batch));
        }
        if self.confirmed.keys().any(|id| !members.contains_key(id)) {
            self.confirmed.retain(|id, _| members.contains_key(id));
            self.write_small(|state, batch| tables::CONFIRMED.write(&state.confirmed, batch));
        }
        // A removed member can no longer clear the alarm for its disk.
        let is_stale =
            |alarm: &Alarm| alarm.kind == AlarmKind::DiskFull && !members.contains_key(&alarm.member);
        if self.alarms.iter().any(is_stale) {
            self.alarms.retain(|alarm| !is_stale(alarm));
            self.write_small(|state, batch| tables::ALARMS.write(&state.alarms, batch));
        }
        self.write_small(|_, batch| tables::CONFIGURATION.write(configuration, batch));
        self.configuration = Some(Arc::new(configuration.clone()));
        self.change_levels(|levels, _| {
            if has_departure {
                levels.note_departure();
            }
        });
    }

    /// Whether a member leaves. One that never started and gets a new id at the same address is only a late founder.
    fn has_departure(&self, next: &Configuration) -> bool {
        let mut members = self.configuration.iter().flat_map(|before| &before.peer_urls);
        members.any(|(id, urls)| {
            let is_late = !self.attributes.contains_key(id) && next.peer_urls.values().any(|new| new == urls);
            !next.contains(*id) && !is_late
        })
    }

    fn note_removed(&mut self, configuration: &Configuration) {
        let mut removed = (*self.removed).clone();
        removed.extend(self.configuration.iter().flat_map(|before| before.members()));
        // A survivor that continues alone is a member again, although its log may contain its own removal.
        removed.retain(|member| !configuration.contains(*member));
        if removed != *self.removed {
            self.removed = Arc::new(removed);
            self.has_new_history = true;
            self.write_small(|state, batch| tables::REMOVED.write(&state.removed, batch));
        }
    }

    /// Writes small rows that are equal on every member, and adds them to the digest.
    pub(super) fn write_small(&mut self, write: impl FnOnce(&Self, &mut WriteBatch)) {
        let mut batch = WriteBatch::default();
        write(self, &mut batch);
        self.absorb_small(batch);
    }

    pub(super) fn absorb_small(&mut self, batch: WriteBatch) {
        for row in &batch.rows {
            match row {
                RowOp::Put { key, value, .. } => {
                    self.digest.bytes(key);
                    self.digest.bytes(value);
                }
                RowOp::Delete { key, .. } => self.digest.bytes(key),
            }
        }
        self.batch.absorb(batch);
    }

    pub fn check_invariants(&self) {
        let compacted = self.store.compact_revision;
        let newest = self.store.revision;
        assert!(compacted <= newest, "compacted to {compacted}, above the newest revision {newest}");
    }
}
