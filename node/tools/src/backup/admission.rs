//! Begins a session: collects the facts for [`backup::admit`], and carries out its decision.

use super::{
    Backup,
    cluster::{self, Identity, Watch},
    finish::Overtaken,
    history::History,
    name::{Folder, Name},
    recorder::Recorder,
    session::Session,
    source::Reader,
    store::{Origin, Store, Tip, Writer, damage_of},
};
use crate::{
    client::{ANSWER_LIMIT, Channel, READ_LIMIT, member_status, read_despite_alarm, requests::every_key},
    output::report,
};
use anyhow::{Result, ensure};
use quorate_core::{
    cluster::backup::{self, Branch, Refusal, Trail},
    history::Outline,
    kv::mvcc::KeyValueRef,
    types::{Revision, WallMs},
};
use quorate_node::clock::Clock;
use quorate_web::proto::etcdserverpb::{
    RangeRequest,
    range_request::{SortOrder, SortTarget},
};
use std::{collections::BTreeSet, sync::Arc};
use xxhash_rust::xxh3::xxh3_64;

/// If the last saved change of etcd is compacted, this many created keys and this many modified keys are compared.
const COMPARED_KEYS: i64 = 16;
/// A branch remembers this many owners. The flags of the members change as a cluster grows.
const OWNERS_MAX: usize = 16;

#[derive(Debug, thiserror::Error)]
#[error("{1}")]
pub(super) struct Refused(pub Refusal, pub String);

#[derive(Debug, thiserror::Error)]
#[error(
    "the member encrypts its data, but this backup would not: add --encryption-key-file, or --unencrypted to save \
     readable files"
)]
pub(super) struct PlainCopy;

#[derive(Debug, thiserror::Error)]
#[error(
    "{0}, which no backup can save: add --without-v2 to save only the v3 data, and keep a copy of etcd's data \
     directory for the rest"
)]
pub(super) struct LacksV2(String);

/// The place, as seen by one cluster.
struct Found {
    branches: Vec<Branch>,
    /// The newest history of its lineage, or else an empty one in `fresh`.
    own: History,
    /// If so, `own` is the history from before a switch between etcd and Quorate. The cluster must have its data.
    is_switch: bool,
    origin: Origin,
    /// `None` if the newest object cannot be read.
    tip: Option<Tip>,
    /// That of the newest readable object.
    readable: Tip,
    /// The trail that the cluster must continue, and the last revision that was saved with it.
    trail: Option<(Trail, Revision)>,
    /// All folders of its lineage.
    siblings: Vec<History>,
    /// The reason why the data key of `own` cannot be decrypted.
    key_problem: Option<String>,
    fresh: Folder,
    has_cluster_id: bool,
    /// The value of `--accept`. It changes once the accepted cluster has written, so the flag acts once.
    code: String,
}

impl Found {
    fn read(store: &Store, identity: &Identity) -> Result<Self> {
        let histories = store.histories()?;
        let lineage = identity.id();
        let fresh =
            Folder { began: histories.iter().map(|history| history.written().0).max().unwrap_or(0), lineage };
        let origins = histories.iter().map(|history| store.origin(history)).collect::<Result<Vec<_>>>()?;
        let own = histories.iter().rfind(|history| history.folder.lineage == lineage);
        // etcd keeps its lineage when it returns, but Quorate draws a new one at each switch.
        let switched = histories
            .iter()
            .zip(&origins)
            .rfind(|(_, origin)| origin.identity.cluster == identity.cluster)
            .filter(|(_, origin)| identity.may_have_switched_from(&origin.identity))
            .filter(|_| identity.is_etcd || own.is_none());
        let own = switched.map(|(history, _)| history).or(own).cloned();
        let ancestor =
            histories.iter().rfind(|history| identity.lineage.fork_from(history.folder.lineage).is_some());
        store.require_key_file(own.as_ref().or(ancestor))?;
        let own = own.unwrap_or_else(|| History::new(fresh, Vec::new()));
        let newest_name = own.newest_first().first().map(|(_, name)| *name);
        let newest = newest_name.map(|name| damage_of(store.read(own.folder, name))).transpose()?;
        let last = histories.last().map_or(fresh, |history| history.folder);
        let origin = store.origin(&own)?;
        let tip = newest.and_then(Result::ok).map(|body| body.tip);
        let readable = if tip.is_some() { tip } else { store.tip(&own)? };
        // A recovery keeps the log of its parent. A restore may have chosen an earlier moment.
        let mut recoveries = identity.lineage.recoveries();
        let parent =
            ancestor.filter(|history| recoveries.any(|fork| fork.parent == Some(history.folder.lineage)));
        let trail_of = |tip: Option<Tip>, history: &History| Some((tip?.trail?, history.last()));
        let trail = match parent {
            _ if switched.is_some() => None,
            Some(parent) if newest_name.is_none() => trail_of(store.tip(parent)?, parent),
            _ => trail_of(readable, &own),
        };
        let key = origin.key.map(|id| damage_of(store.data_key(id))).transpose()?;
        Ok(Self {
            branches: store.branches(&histories)?,
            origin,
            tip,
            readable: readable.unwrap_or_default(),
            trail,
            siblings: histories.iter().filter(|history| history.folder.lineage == lineage).cloned().collect(),
            key_problem: key.and_then(Result::err),
            has_cluster_id: origins.iter().any(|origin| origin.identity.cluster == identity.cluster),
            code: format!("{:08x}", xxh3_64(format!("{lineage} {last}").as_bytes()) >> 32),
            own,
            is_switch: switched.is_some(),
            fresh,
        })
    }
}

impl Backup<'_> {
    pub(super) async fn admit(&self, member: &Channel) -> Result<(Session<'_>, Watch)> {
        let (identity, _) = self.ask(member, ANSWER_LIMIT, cluster::identify).await?;
        let id = identity.cluster;
        let wanted = self.options.cluster_id.unwrap_or(identity.cluster);
        ensure!(
            id == wanted,
            "cluster ID mismatch: the member belongs to cluster {id}, but --cluster-id is {wanted}"
        );
        if self.options.encryption_key_file.is_none() && !self.options.unencrypted && !identity.is_etcd {
            ensure!(!self.ask(member, ANSWER_LIMIT, cluster::is_encrypted).await?, PlainCopy);
        }
        if identity.is_etcd && !self.options.without_v2 {
            let version = self.ask(member, ANSWER_LIMIT, member_status).await?.version;
            self.client.v2_data_of_etcd(&[version]).await.map_or(Ok(()), |reason| Err(LacksV2(reason)))?;
        }
        let asking = identity.clone();
        let mut found = self.with_store(move |store| Found::read(store, &asking)).await?;
        let newest = async || {
            self.ask(member, ANSWER_LIMIT, async |member| cluster::revision_of(member, identity.id()).await)
                .await
        };
        let revision = newest().await?;
        let asked = Clock.now().wall;
        let history =
            if identity.is_etcd { None } else { self.ask(member, ANSWER_LIMIT, cluster::outline).await? };
        if !Box::pin(self.may_continue(member, &identity, (revision, history.as_ref()), &found)).await? {
            // The next restore would take the new folder, although this member may be behind.
            ensure!(
                !self.options.finish,
                "a member that stops cannot begin a new folder in {}",
                self.store.location
            );
            found.own = History::new(found.fresh, Vec::new());
            found.tip = None;
        }
        let Found { own, origin: Origin { mut owners, key: old_key, .. }, tip, .. } = found;
        let has_history = async |member| cluster::has_history(member, own.last()).await;
        let has_changes = own.last() > Revision(0) && self.ask(member, ANSWER_LIMIT, has_history).await?;
        if !has_changes && !own.changes.is_empty() && !self.options.once {
            report(format_args!(
                "the changes after revision {} were compacted; continuing with a snapshot",
                own.last()
            ));
        }
        let after =
            if has_changes && !self.options.once && !self.has_skipped.take() { own.last() } else { revision };
        let watch =
            self.ask(member, ANSWER_LIMIT, async |member| Watch::open(member, after.next()).await).await?;
        let mut next_tip = tip.unwrap_or_default();
        if next_tip.change.is_none_or(|(known, _)| known != after) {
            next_tip.change = self.digest_at(member, after).await?.map(|digest| (after, digest));
        }
        // The watch cannot move to another process, so this check holds for all its changes.
        ensure!(newest().await? >= revision, "the revision of the member has gone back");

        owners.retain(|owner| Some(*owner) != self.options.owner);
        let owners = self.options.owner.into_iter().chain(owners).take(OWNERS_MAX).collect();
        let folder = own.folder;
        let writer = self.with_store(move |store| {
            let key = store.choose_key(old_key)?;
            let writer = Writer { folder, origin: Origin { identity, owners, key, is_archived: false } };
            store.store_keys(&writer).map(|()| Arc::new(writer))
        });
        let writer = writer.await?;
        let continues =
            after == own.last() && tip.is_some() && writer.origin.key == old_key && own.is_whole();
        let snapshot = own.snapshots.last().copied().filter(|_| continues);
        let mut recorder = Recorder::new(after, own.written().max(WallMs(folder.began)), next_tip);
        if let Some(snapshot) = snapshot {
            recorder.add_snapshot(&snapshot.base);
            recorder.bytes = own.bytes_after(snapshot.base.time);
        }
        let now = Clock.now().wall;
        recorder.note_history(history.as_ref(), self.stamp_of_read(&recorder, asked), now);
        let saved =
            Some(next_tip.confirmed.time).filter(|time| !self.options.once && (1..=now.0).contains(&time.0));
        self.progress.borrow_mut().resume(&own, saved);
        self.publish();
        Ok((
            Session {
                backup: self,
                member: member.clone(),
                writer,
                recorder: recorder.into(),
                snapshot: snapshot.into(),
                compared: own.written().into(),
                has_rival: false.into(),
            },
            watch,
        ))
    }

    /// The stamp at which a read that began at `asked` shows the cluster at work. That of a stopping member does not.
    pub(super) fn stamp_of_read(&self, recorder: &Recorder, asked: WallMs) -> WallMs {
        if self.options.finish { recorder.tip.confirmed.time } else { recorder.time_at(asked) }
    }

    pub(super) async fn digest_at(&self, member: &Channel, revision: Revision) -> Result<Option<u64>> {
        self.ask(member, 3 * ANSWER_LIMIT, async |member| cluster::digest_at(member, revision).await).await
    }

    /// See [`backup::Writer::has_last_change`].
    async fn has_last_change(
        &self,
        member: &Channel,
        revision: Revision,
        found: &Found,
    ) -> Result<Option<bool>> {
        let Some((changed, saved)) = found.readable.change else { return Ok(None) };
        if changed > revision {
            return Ok(Some(false));
        }
        let Some(digest) = self.digest_at(member, changed).await? else {
            // A slow watch must not count as a compaction.
            let has_history = async |member| cluster::has_history(member, Revision(changed.0 - 1)).await;
            let is_kept = self.ask(member, ANSWER_LIMIT, has_history).await?;
            ensure!(!is_kept, "the member has not sent the changes of revision {changed} in time");
            return Ok(None);
        };
        // An older object can only prove a difference.
        Ok((digest != saved || found.tip.is_some()).then_some(digest == saved))
    }

    /// `false` if the cluster may write, but only to a new folder.
    async fn may_continue(
        &self,
        member: &Channel,
        identity: &Identity,
        (revision, history): (Revision, Option<&Outline>),
        found: &Found,
    ) -> Result<bool> {
        let options = self.options;
        let own = &found.own;
        if options.accept.as_ref() == Some(&found.code)
            || options.cluster_id.is_some() && !found.has_cluster_id
        {
            return Ok(false);
        }
        let trail = found.trail.zip(history);
        let has_trail = trail.and_then(|((trail, last), history)| trail.is_part_of(history, last));
        let has_last_change = backup::weigh(self.has_last_change(member, revision, found).await?, has_trail);
        let lineage = if found.is_switch { &found.origin.identity.lineage } else { &identity.lineage };
        let writer = backup::Writer { lineage, owner: options.owner, revision, has_last_change };
        let mut decision = backup::admit(&found.branches, &writer);
        if options.finish && own.written().0 > 0 {
            // Leases and v2 keys have no revisions, so only the leaders show that those of the member are older.
            let is_behind = trail.is_some_and(|((trail, _), history)| !trail.has_leader_of(history));
            ensure!(!is_behind && decision != Err(Refusal::WentBack), Overtaken);
            // The member may have been cut off for long. A write would make its cluster look alive beside a successor.
            let is_later = |other: &Branch| other.lineage.id != lineage.id && other.began >= own.written().0;
            ensure!(
                !found.branches.iter().any(is_later),
                "another cluster has begun to write to {} since the last write of this one",
                self.store.location
            );
        }
        let mut continues = !found.is_switch;
        // The ID of a cluster follows from its flags, so it proves less than a lineage.
        let has_only_id = identity.is_etcd || found.is_switch;
        if let Some(problem) = found.key_problem.as_ref().filter(|_| decision.is_ok()) {
            // Unreadable data cannot be compared, so the retention must not delete it.
            report(format_args!("{problem}; continuing in a new folder"));
            return Ok(false);
        }
        if decision.is_ok() && has_last_change.is_none() && own.last() > Revision(1) {
            // An empty etcd has its old ID, so only the keys can reveal it. Without a proof, nothing may be pruned.
            match if has_only_id { self.has_saved_keys(member, own.clone()).await? } else { None } {
                Some(true) => {}
                Some(false) => decision = Err(Refusal::Disputed),
                None => {
                    let folder = self.store.show(own.folder);
                    report(format_args!(
                        "cannot compare the cluster with the data in {folder}; continuing in a new folder. The \
                         retention keeps the old one: delete it when you no longer need it"
                    ));
                    continues = false;
                }
            }
        }
        if let (Err(Refusal::WentBack), Some(((rival, _), history))) = (decision, trail) {
            let siblings = found.siblings.clone();
            let trails = self.with_store(move |store| store.trails(siblings.iter())).await?;
            if trails.iter().any(|own| rival.is_of_copy(own, history)) {
                let folder = self.store.show(own.folder);
                report(format_args!(
                    "a copy of this cluster has saved other changes in {folder}; continuing in a new folder"
                ));
                return Ok(false);
            }
        }
        let Err(refusal) = decision else { return Ok(continues) };
        if matches!(refusal, Refusal::WentBack | Refusal::Disputed) {
            // The comparison proves nothing if another cluster has answered it.
            self.ask(member, ANSWER_LIMIT, async |member| cluster::revision_of(member, identity.id()).await)
                .await?;
            let (folder, mark) = (own.folder, Name::Disputed(own.written()));
            if !own.names().any(|name| name == mark)
                && let Err(error) = self.with_store(move |store| store.mark(folder, mark)).await
            {
                report(format_args!("{error:#}"));
            }
        }
        self.progress.borrow_mut().is_refused = true;
        let problem = match refusal {
            Refusal::Foreign => {
                format!("is the backup of another cluster: it has no ancestor of lineage {}", identity.id())
            }
            Refusal::StaleSurvivor(last) => {
                format!("has changes that the recovered member lacks, up to revision {last}")
            }
            Refusal::Succeeded(heir) => {
                format!("has the data of lineage {heir}, which has replaced this cluster")
            }
            Refusal::WentBack | Refusal::Disputed => format!(
                "has revision {}, but the cluster, at revision {revision}, has gone back in time or has started empty",
                own.last()
            ),
        };
        let remedy = if options.for_member {
            "stop all members, move their --data-dir and --wal-dir away and start them with --restore-from \
             and --initial-cluster-state=new, or choose another --backup-to"
                .to_owned()
        } else {
            format!(
                "restore the backup, choose another --to, or add --accept {} if the cluster has the wanted data",
                found.code
            )
        };
        Err(Refused(refusal, format!("{} {problem}; {remedy}", self.store.location)).into())
    }

    /// Whether the newest keys from before the end of the backup are in its last state. `None` if there is nothing to
    /// compare.
    async fn has_saved_keys(&self, member: &Channel, history: History) -> Result<Option<bool>> {
        let last = history.last();
        let mut keys = Vec::new();
        for (target, max_mod_revision) in [(SortTarget::Create, 0), (SortTarget::Mod, last.0)] {
            let request = RangeRequest {
                max_create_revision: last.0,
                max_mod_revision,
                sort_target: target as i32,
                sort_order: SortOrder::Descend as i32,
                limit: COMPARED_KEYS,
                ..every_key()
            };
            let mut found = self
                .ask(member, READ_LIMIT, async |member| read_despite_alarm(member, request.clone()).await)
                .await?;
            keys.append(&mut found.kvs);
        }
        let Some(&snapshot) = history.snapshots.last() else {
            return Ok(None);
        };
        let compared = self.with_store(move |store| {
            store.check_snapshot(history.folder, snapshot)?;
            let mut agrees = vec![false; keys.len()];
            let mut lasting = BTreeSet::<u64>::new();
            // The last row of a key decides. A deletion has no create revision.
            let mut compare = |row: &[u8]| {
                let saved = KeyValueRef::decode(row).unwrap_or_default();
                for (kv, agrees) in keys.iter().zip(&mut agrees).filter(|(kv, _)| kv.key == saved.key) {
                    let is_equal = kv.mod_revision == saved.modified.0 && kv.value == saved.value;
                    *agrees = kv.create_revision == saved.create.0 && (is_equal || kv.mod_revision > last.0);
                }
                if keys.is_empty() && saved.create.0 > 0 && saved.lease.0 == 0 {
                    lasting.insert(xxh3_64(saved.key));
                } else {
                    lasting.remove(&xxh3_64(saved.key));
                }
            };
            let reader = Reader { store: Arc::clone(store), history };
            reader.database(snapshot)?.changes(&mut |_, row| {
                compare(row);
                Ok(())
            })?;
            let reached = reader.replay(&snapshot.base, last, |rows| {
                rows.iter().for_each(|(_, row)| compare(row));
                Ok(())
            })?;
            reached.damage.map_or(Ok(()), Err)?;
            // Keys with leases may all have expired, but the loss of all other keys needs a person.
            Ok(if keys.is_empty() {
                (!lasting.is_empty()).then_some(false)
            } else {
                Some(!agrees.contains(&false))
            })
        });
        Ok(damage_of(compared.await)?.ok().flatten())
    }
}
