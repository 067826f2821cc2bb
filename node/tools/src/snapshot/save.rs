//! Saves the snapshot that a member sends. The file gets its final name after a check.

use crate::{
    backup::cluster::is_encrypted,
    client::{Channel, Client, Connection, READ_LIMIT},
    offline::{Source, export::export},
    output::{print_line, report},
};
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use aws_lc_rs::digest::{self, SHA256};
use clap::Args;
use quorate_client::transport::within;
use quorate_etcd::{DIGEST_BYTES, EtcdState, Versions};
use quorate_node::{
    import::{self, DatabaseFile},
    storage::encryption::{
        FileKey,
        sealed_file::{self, BLOCK_BYTES},
    },
};
use quorate_web::{
    ETCD_RELEASE,
    proto::etcdserverpb::{SnapshotRequest, maintenance_client::MaintenanceClient},
};
use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::{task::spawn_blocking, time::timeout};
use tonic::{Code, Request, Status};

/// The releases of etcd for which a snapshot can be written. The last one is the default.
pub const RELEASES: [&str; 4] = ["3.4", "3.5", "3.6", "3.7"];
/// The default of etcd's `--quota-backend-bytes`.
const ETCD_QUOTA_BYTES: u64 = 2 << 30;
const PLAIN_COPY: &str = "the member encrypts its data, but a snapshot has etcd's format, which is not encrypted: add \
     --unencrypted to save a readable file. `quorate backup --once --to DIRECTORY --encryption-key-file FILE` saves an \
     encrypted copy of a running cluster";

#[derive(Args, Debug)]
pub struct Options {
    /// File to write
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Release of etcd that will restore the snapshot. etcd 3.6 rejects snapshots for 3.7, the default
    #[arg(long, value_name = "RELEASE", value_parser = RELEASES)]
    etcd_version: Option<String>,
    /// Read this data directory of a stopped member instead of asking a running one. If its log is damaged, the
    /// snapshot lacks the last writes
    #[arg(long, value_name = "DIRECTORY")]
    data_dir: Option<PathBuf>,
    /// Directory of the write-ahead log, if the stopped member ran with --wal-dir
    #[arg(long, value_name = "DIRECTORY", requires = "data_dir")]
    wal_dir: Option<PathBuf>,
    /// File with the master keys, if the stopped member ran with --encryption-key-file
    #[arg(long, value_name = "FILE", requires = "data_dir")]
    encryption_key_file: Option<PathBuf>,
    /// If values of the stopped member are damaged: list their keys, and save all other keys without history
    #[arg(long, requires = "data_dir")]
    salvage: bool,
    /// Save a readable file, although the member encrypts its data
    #[arg(long)]
    pub unencrypted: bool,
}

pub async fn run(connection: &Connection, options: &Options) -> Result<()> {
    let mut unfinished = options.file.as_os_str().to_owned();
    unfinished.push(".part");
    let unfinished = Path::new(&unfinished);
    let result = write(connection, options, unfinished).await;
    if result.is_err() {
        // An incomplete file is useless.
        let _ = fs::remove_file(unfinished);
    }
    let version = result?;
    import::rename(unfinished, &options.file)?;
    print_line(format_args!("Snapshot saved at {}", options.file.display()))?;
    if !version.is_empty() {
        print_line(format_args!("Server version {version}"))?;
    }
    quota_advice(fs::metadata(&options.file)?.len()).into_iter().for_each(report);
    Ok(())
}

/// Names the flag that etcd needs for a database of this size. Its first writes split the full pages of our files, so
/// it needs room to grow.
pub fn quota_advice(bytes: u64) -> Option<String> {
    let quota = bytes.saturating_mul(2).next_multiple_of(1 << 30);
    (quota > ETCD_QUOTA_BYTES).then(|| {
        format!(
            "the data has {} MiB, and by default etcd rejects all writes above 2 GiB: give each member of etcd \
             --quota-backend-bytes={quota} or more",
            bytes >> 20
        )
    })
}

/// Returns the version of the server's storage, if there is one.
async fn write(connection: &Connection, options: &Options, path: &Path) -> Result<String> {
    let release = options.etcd_version.as_deref();
    let [.., newest] = RELEASES;
    let versions = Versions::of_release(release.unwrap_or(newest)).context("unknown release of etcd")?;
    if let Some(root) = &options.data_dir {
        let wal = options.wal_dir.as_deref();
        let encryption_key_file = options.encryption_key_file.as_deref();
        ensure!(encryption_key_file.is_none() || options.unencrypted, PLAIN_COPY);
        let exported = export(&Source { root, wal, encryption_key_file }, versions, options.salvage, path)?;
        for key in &exported.lost_keys {
            print_line(format_args!("Lost key: {}", key.escape_ascii()))?;
        }
        if let Some(reason) = exported.without_log {
            report(format_args!(
                "writes after revision {} may be missing, because not all of the log could be applied to the \
                 state (log: {reason})",
                exported.revision
            ));
        }
        return Ok(String::new());
    }
    let client = connection.clone().open().await.map_err(|error| anyhow!("{error:#}"))?;
    let [(_, member)] = client.members() else {
        bail!("a snapshot is the state of one member: give only one address in --endpoints");
    };
    let limit = connection.command_timeout.unwrap_or(Duration::MAX);
    let save = async {
        ensure!(options.unencrypted || !encrypts(&client, member).await?, PLAIN_COPY);
        receive(&client, member, release, path, None, &|_, _| {}).await
    };
    let version = timeout(limit, Box::pin(save))
        .await
        .map_err(|_| anyhow!("the snapshot is not complete after {limit:?}: raise --command-timeout"))??;
    if release.is_some() {
        let found = EtcdState::read(&DatabaseFile::database(path, None)?)?.cluster_version;
        ensure!(
            found == versions.cluster,
            "the member has sent a snapshot for etcd {found}: only members of Quorate follow --etcd-version"
        );
    }
    Ok(version)
}

async fn encrypts(client: &Client, member: &Channel) -> Result<bool, Status> {
    match client.ask_member(member, is_encrypted).await {
        // etcd has neither this method nor encryption.
        Err(status) if status.code() == Code::Unimplemented => Ok(false),
        answer => answer,
    }
}

/// Writes the file and checks its digest. Returns the version of the storage. `progress` is called with the
/// bytes received and those still to come.
pub async fn receive(
    client: &Client,
    member: &Channel,
    etcd_release: Option<&str>,
    path: &Path,
    key: FileKey,
    progress: &dyn Fn(u64, u64),
) -> Result<String> {
    let failed = quorate_node::storage::error::failed("write", path);
    let mut file = fs::File::create(path).map_err(failed)?;
    let mut written = 0;
    let write = async |plain: &[u8]| {
        let sealed = key.as_ref().map(|key| sealed_file::seal(key, written, plain));
        written += plain.len() as u64;
        Ok(file.write_all(sealed.as_deref().unwrap_or(plain)).map_err(failed)?)
    };
    let version = stream(client, member, etcd_release, write, progress).await?;
    // Other tasks of the command continue in the meantime.
    spawn_blocking(move || file.sync_all()).await?.map_err(failed)?;
    Ok(version)
}

/// As [`receive`], but passes the file to `write`, in multiples of [`BLOCK_BYTES`] except at the end.
pub async fn stream(
    client: &Client,
    member: &Channel,
    etcd_release: Option<&str>,
    mut write: impl AsyncFnMut(&[u8]) -> Result<()>,
    progress: &dyn Fn(u64, u64),
) -> Result<String> {
    let request = async |channel| {
        let mut request = Request::new(SnapshotRequest {});
        if let Some(release) = etcd_release.and_then(|release| release.parse().ok()) {
            request.metadata_mut().insert(ETCD_RELEASE, release);
        }
        Ok::<_, Status>(MaintenanceClient::new(channel).snapshot(request).await?.into_inner())
    };
    let mut messages = within(READ_LIMIT, Box::pin(client.ask_member(member, request))).await?;
    let mut digest = digest::Context::new(&SHA256);
    let mut tail = Vec::new();
    let mut version = String::new();
    let mut received = 0;
    while let Some(message) = within(READ_LIMIT, messages.message()).await? {
        received += message.blob.len() as u64;
        progress(received, message.remaining_bytes);
        version = message.version;
        // The last bytes may be the digest.
        tail.extend_from_slice(&message.blob);
        let content = tail.len().saturating_sub(DIGEST_BYTES) / BLOCK_BYTES * BLOCK_BYTES;
        write(&tail[..content]).await?;
        digest.update(&tail[..content]);
        tail.drain(..content);
    }
    write(&tail).await?;
    let (content, stored) = tail.split_at(tail.len().saturating_sub(DIGEST_BYTES));
    digest.update(content);
    import::compare_digests(stored, digest.finish().as_ref())
        .map_err(|error| anyhow!("the member did not send a complete snapshot: {error}; save it again"))?;
    Ok(version)
}

/// Drops the sources of a [`Status`], because its text already contains them.
pub fn flatten_status(error: anyhow::Error) -> anyhow::Error {
    if error.is::<Status>() { anyhow!("{error}") } else { error }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_database_near_the_quota_of_etcd_gets_the_flag_that_it_needs() {
        assert_eq!(quota_advice(1 << 30), None);
        assert!(quota_advice(3 << 30).unwrap().contains("--quota-backend-bytes=6442450944"));
    }
}
