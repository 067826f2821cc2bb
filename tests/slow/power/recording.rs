//! Records the file changes of one real member, and the moments at which its writes were acknowledged.

use super::{
    supply::PowerSupply,
    undo::{NOTES, close_notes, create_notes},
    workload::{FIRST_REVISION, JOURNALED_REVISION, Workload},
};
use harness::{files, fixture::SMALL_MEMORY, prelude::*};
use quorate_core::{types::SegmentId, wal::segment_file_name};
use serde::{Deserialize, Serialize};
use std::{
    fs,
    ops::Range,
    path::{Path, PathBuf},
};

/// The data directory on the simulated disk.
pub const DATA: &str = "data";
/// The state store is synced often, and the log is released early.
const FLAGS: [&str; 3] = [SMALL_MEMORY, "--snapshot-count=8", "--snapshot-catchup-entries=1"];
/// Revisions between two compactions. A compaction keeps half as many.
const COMPACTION_REVISIONS: i64 = 10;
/// The member restarts or joins before this revision. The earlier writes overflow the first segment of the log.
const MIDDLE_REVISION: i64 = 18;
/// A defragmentation follows this revision. It replaces the journal of fjall, and deletes tables.
const DEFRAGMENTED_REVISION: i64 = 31;

/// Longer than the state store waits for a further batch.
const JOURNALED_PAUSE: Duration = Duration::from_millis(80);

/// The events in the life of the recorded member.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Life {
    /// Founds a cluster alone, is killed, and restarts.
    Founder,
    /// The same with `--unsafe-no-fsync`.
    UnsyncedFounder,
    /// Encrypts its data, receives a snapshot, and becomes the second voter, which every quorum needs.
    Joiner,
}

/// The state that clients could rely on once the notes had the length `position`.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Acknowledged {
    pub position: u64,
    pub revision: i64,
    pub compact_revision: Option<i64>,
}

/// The paths in the folder of a recording.
#[derive(Debug)]
pub struct Recording {
    pub disk: PathBuf,
    pub undo: PathBuf,
    /// Exists only if the member is encrypted.
    pub master_keys: PathBuf,
    acknowledged: PathBuf,
}

impl Recording {
    pub fn at(folder: &Path) -> Self {
        let [disk, undo, master_keys, acknowledged] =
            ["disk", "undo", "master-keys", "acknowledged.json"].map(|name| folder.join(name));
        Self { disk, undo, master_keys, acknowledged }
    }

    /// Oldest first.
    pub fn acknowledged(&self) -> Result<Vec<Acknowledged>> {
        Ok(serde_json::from_slice(&fs::read(&self.acknowledged)?)?)
    }

    /// Runs the workload until the revision before `end`.
    pub async fn record(&self, life: Life, workload: &Workload, end: i64) -> Result<()> {
        let mut cluster = Cluster::prepare(Server::Quorate, 1, &FLAGS)?;
        match life {
            Life::Founder => {}
            Life::UnsyncedFounder => cluster.members[0].arguments.push("--unsafe-no-fsync".into()),
            Life::Joiner => {
                cluster.encrypt()?;
                let joiner = cluster.new_member("joiner")?;
                cluster.members.push(joiner);
            }
        }
        let (supply, recorded) = (PowerSupply::new()?, cluster.members.len() - 1);
        self.attach(&mut cluster.members[recorded], &supply)?;
        cluster.members[0].start().await?;
        let mut acknowledged = self.write(&cluster, workload, FIRST_REVISION..MIDDLE_REVISION).await?;
        if life == Life::Joiner {
            acknowledged.clear();
            join(&mut cluster, recorded).await?;
        } else {
            kill(&mut cluster.members[recorded], &supply).await?;
            ensure!(close_notes(&self.undo)?, "the notes cannot be continued after a directory was removed");
            cluster.members[recorded].start().await?;
        }
        acknowledged.extend(self.write(&cluster, workload, MIDDLE_REVISION..end).await?);
        ensure!(
            acknowledged.iter().any(|state| state.compact_revision.is_some()),
            "all compactions have failed"
        );
        kill(&mut cluster.members[recorded], &supply).await?;
        Ok(fs::write(&self.acknowledged, serde_json::to_vec(&acknowledged)?)?)
    }

    /// Puts a member without data on the simulated disk.
    fn attach(&self, member: &mut Member, supply: &PowerSupply) -> Result<()> {
        fs::create_dir(&self.disk)?;
        create_notes(&self.undo)?;
        member.set("--data-dir", &self.disk.join(DATA).display().to_string());
        member.environment = supply.environment(&self.disk, &self.undo);
        if let Some(keys) = member.option("--encryption-key-file") {
            fs::copy(keys, &self.master_keys)?;
        }
        Ok(())
    }

    async fn write(
        &self,
        client: &Client,
        workload: &Workload,
        revisions: Range<i64>,
    ) -> Result<Vec<Acknowledged>> {
        let position = || fs::metadata(self.undo.join(NOTES)).map(|notes| notes.len());
        let (mut acknowledged, mut compact_revision) = (Vec::new(), None);
        for revision in revisions {
            let write = async || anyhow::Ok(Some(client.txn(workload.request(revision)).await?));
            let response = eventually("a write is acknowledged", write).await?;
            assert_eq!(response.header.unwrap_or_default().revision, revision);
            acknowledged.push(Acknowledged { position: position()?, revision, compact_revision });
            let oldest = revision - COMPACTION_REVISIONS / 2;
            // A compaction may time out on a busy machine. It then guarantees nothing.
            if revision % COMPACTION_REVISIONS == 0 && client.compact_physically(oldest).await.is_ok() {
                compact_revision = Some(oldest);
                acknowledged.push(Acknowledged { position: position()?, revision, compact_revision });
            }
            if revision >= JOURNALED_REVISION {
                tokio::time::sleep(JOURNALED_PAUSE).await;
            }
            if revision == DEFRAGMENTED_REVISION {
                client.maintenance().defragment(DefragmentRequest {}).await?;
            }
        }
        Ok(acknowledged)
    }
}

/// Adds a voter that needs a snapshot.
async fn join(cluster: &mut Cluster, joiner: usize) -> Result<()> {
    let (leader, first) = (&cluster.members[0], segment_file_name(SegmentId(1)));
    eventually("the leader releases the start of its log", async || {
        // Only a write removes segments. This one creates no revision.
        leader.client.delete(message::delete("missing", "")).await?;
        Ok(!files::segments(&leader.data_dir)?.iter().any(|path| path.ends_with(&first)))
    })
    .await?;
    let id = cluster.add(joiner, true).await?;
    cluster.members[joiner].spawn()?;
    cluster.promote(id).await
}

/// Ends a member between two file changes. Its unsynced changes stay unsynced.
pub async fn kill(member: &mut Member, supply: &PowerSupply) -> Result<()> {
    supply.cut()?;
    // An idle member changes no file until it stops.
    member.stop().await?;
    Ok(supply.reset()?)
}
