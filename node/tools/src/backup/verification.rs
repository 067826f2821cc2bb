//! Restores the backup on trial, and compares the result with the cluster.

use super::{
    Backup, PAUSE, cluster,
    history::History,
    metrics::Task,
    moment::Moment,
    name::{Folder, Name},
    say,
    selection::{Need, select},
    source::Source,
};
use crate::client::Channel;
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use quorate_core::{
    machine::{Machine, MachineLimits, MachineSettings},
    types::{ClusterId, Incarnation, LogId, LogIndex, MemberId, Revision, Term, entry::Configuration},
    wal::Identity,
};
use quorate_etcd::{Destination, hash_of_empty_etcd, hash_of_etcd};
use quorate_node::{
    clock::Clock,
    import::{self, LogToContinue},
    storage::unfinished::Unfinished,
};
use quorate_web::proto::etcdserverpb::{
    HashKvRequest, HashKvResponse, maintenance_client::MaintenanceClient,
};
use std::{path::Path, time::Duration};
use tokio::time::sleep;
use tonic::Response;
use xxhash_rust::xxh3::xxh3_64;

/// The cluster reads all its data for the hash.
const HASH_LIMIT: Duration = Duration::from_secs(600);
/// The longest pause after a failure. Each attempt costs a whole restore.
const PAUSE_MAX: Duration = Duration::from_secs(3_600);
const MEMBER: MemberId = MemberId(1);

impl Backup<'_> {
    /// Regularly verifies the newest snapshot together with the changes after it.
    pub(super) async fn verify_regularly(&self) {
        let interval = self.options.verify_interval;
        let mut pause = PAUSE;
        loop {
            sleep(pause).await;
            let verified = self.progress.borrow().verified;
            let age = verified.map(|time| Clock.now().wall.0.abs_diff(time.0));
            let is_due = age.is_none_or(|age| u128::from(age) >= interval.as_millis());
            let Some(folder) = self.folder.get() else { continue };
            if interval.is_zero() || !is_due {
                pause = PAUSE;
                continue;
            }
            match self.verify(folder).await {
                Ok(revision) => {
                    self.progress.borrow_mut().succeed(Task::Verification);
                    say(&format!("verified a restore of revision {revision}"));
                    pause = PAUSE;
                }
                Err(error) => {
                    let error = format!("the trial restore failed: {error:#}");
                    self.failed(Task::Verification, &error);
                    pause = (pause * 2).min(PAUSE_MAX);
                }
            }
        }
    }

    /// The cluster's hash of its keys at a revision.
    async fn hash(&self, folder: Folder, revision: Revision) -> Result<HashKvResponse> {
        let ask = async |channel: Channel| {
            let newest = cluster::revision_of(channel.clone(), folder.lineage).await?;
            let mut client = MaintenanceClient::new(channel);
            // For a compacted revision, the cluster returns the hash of the data from before the compaction. A request
            // without a revision returns the hash of the present data.
            if newest == revision {
                let present = client.hash_kv(HashKvRequest { revision: 0 }).await?;
                if present.get_ref().header.as_ref().is_some_and(|header| header.revision == revision.0) {
                    return Ok(present);
                }
            }
            client.hash_kv(HashKvRequest { revision: revision.0 }).await
        };
        let response = self.client.ask_within(HASH_LIMIT, ask).await;
        response.map(Response::into_inner).map_err(|status| anyhow!("HashKV: {}", status.message()))
    }

    /// Returns the verified revision.
    pub(super) async fn verify(&self, folder: Folder) -> Result<Revision> {
        let history = self.with_store(move |store| store.history(folder)).await?;
        let snapshot = *history.snapshots.last().context("the backup has no snapshot")?;
        let revision = history.last();
        let expected = self.hash(folder, revision).await?;
        self.progress.borrow_mut().is_verifying = true;
        self.publish();
        let tried = self.with_store(move |store| {
            // An older snapshot must not hide damage of this one.
            let is_etcd = store.origin(&history)?.identity.is_etcd;
            let newest = History { snapshots: vec![snapshot], ..history };
            let source = select(Need::Everything, store, &[newest], Moment::Newest, None)?;
            // With a fixed name, the next trial deletes the files that a crash has left.
            let name = format!("quorate-trial-{:x}", xxh3_64(store.location.as_bytes()));
            let unfinished = Unfinished::within(&store.work_dir, None, &name);
            let tried = try_restore(source, store.key_file.as_deref(), &unfinished, &expected, is_etcd);
            unfinished.remove()?;
            tried
        });
        let tried = tried.await;
        self.progress.borrow_mut().is_verifying = false;
        // A new snapshot replaces a wrong or damaged one. If the next trial fails, too, the cause is elsewhere.
        let has_failed = std::mem::replace(&mut self.progress.borrow_mut().has_failed_trial, tried.is_err());
        self.progress.borrow_mut().is_wrong |= tried.is_err() && !has_failed;
        tried?;
        let time = Clock.now().wall;
        self.with_store(move |store| {
            store.mark(folder, Name::Verified { snapshot: snapshot.base.time, time })
        })
        .await?;
        self.progress.borrow_mut().verified = Some(time);
        Ok(revision)
    }
}

/// Restores a revision like `quorate snapshot restore`, opens the state like a member, and compares its hash.
fn try_restore(
    source: Source,
    key_file: Option<&Path>,
    unfinished: &Unfinished,
    expected: &HashKvResponse,
    is_etcd: bool,
) -> Result<()> {
    let revision = source.revision();
    let directory = unfinished.create(key_file)?;
    let to = Destination {
        applied: LogId { term: Term(1), index: LogIndex(1) },
        configuration: Configuration { voters: [MEMBER].into(), ..Configuration::default() },
        attributes: [].into(),
        removed: [].into(),
        forks: Vec::new(),
        bump_revision: 0,
        mark_compacted: false,
    };
    let identity = Identity { cluster: ClusterId(1), member: MEMBER };
    let log = LogToContinue::empty(identity);
    let restored = source.import(&directory, log, &to, &|_| {})?;
    let (_store, reader) = import::open_state(&directory)?;
    #[expect(clippy::disallowed_methods, reason = "a trial restore starts no member")]
    let settings =
        MachineSettings { member: MEMBER, incarnation: Incarnation(1), limits: MachineLimits::default() };
    let machine = Machine::open(settings, reader).map_err(anyhow::Error::msg)?;
    let view = machine.view();
    let compacted = Revision(expected.compact_revision);
    if view.revision() != revision || compacted < view.compact_revision() {
        bail!(
            "revision {} compacted at {} was restored, but the cluster returned a hash of revision \
             {revision} compacted at {compacted}",
            view.revision(),
            view.compact_revision()
        );
    }
    let read = |error| anyhow!("cannot read the restored state ({error:?})");
    // etcd and Quorate compute different hashes, and during a switch either may answer. Each hash reads all values, so
    // that of the backup's source comes first.
    let is_of_quorate = || anyhow::Ok(view.hash_of_quorate(compacted).map_err(read)? == expected.hash);
    let is_of_etcd = || {
        anyhow::Ok(
            hash_of_etcd(&view, compacted, restored.keys.placeholder).map_err(read)? == expected.hash
                || hash_of_empty_etcd(&view, compacted).map_err(read)? == expected.hash,
        )
    };
    let [likely, other]: [&dyn Fn() -> Result<bool>; 2] =
        if is_etcd { [&is_of_etcd, &is_of_quorate] } else { [&is_of_quorate, &is_of_etcd] };
    ensure!(
        likely()? || other()?,
        "the restored data differs from that of the cluster (HashKV at revision {revision}): compare the \
         members with `quorate endpoint hashkv --cluster`"
    );
    Ok(())
}
