//! An operator downloads a snapshot while clients write and compact.

use crate::clients::backend::SimBackend;
use crate::clients::effect::sleep;
use crate::clients::rpc::{Channel, decode, require};
use crate::engine::clock::MILLISECOND;
use aws_lc_rs::digest::{SHA256, digest};
use quorate_core::machine::View;
use quorate_etcd::{BackupWalk, Versions};
use quorate_testkit::MemoryStore;
use quorate_web::Options;
use quorate_web::backend::Backend as _;
use quorate_web::proto::etcdserverpb::SnapshotResponse;
use tonic::Status;

/// The operator pauses after each of this many frames.
const PAUSES: usize = 8;

/// The file must be that of the member's state when the download began, followed by its hash.
pub async fn download(channel: Channel, backend: &SimBackend) -> Result<(), Status> {
    let before = backend.current();
    let mut responses = channel.send("/etcdserverpb.Maintenance/Snapshot", Vec::new()).await?;
    // A login or a busy handler may delay the beginning.
    let is_known = before.applied() == backend.current().applied();
    let expected = is_known.then(|| file_of(&before)).flatten();
    let (mut file, mut ends) = (Vec::new(), Vec::new());
    while let Some(messages) = responses.read().await? {
        for message in messages {
            let SnapshotResponse { blob, remaining_bytes, .. } = decode(message);
            file.extend_from_slice(&blob);
            ends.push(file.len() as u64 + remaining_bytes);
        }
        if ends.len() < PAUSES {
            sleep(20 * MILLISECOND).await;
        }
    }
    let (content, hash) = file.split_at(file.len().saturating_sub(SHA256.output_len()));
    require(digest(&SHA256, content).as_ref() == hash, || "gets a snapshot with a wrong hash".into());
    ends.pop();
    require(ends.iter().all(|end| *end == content.len() as u64), || {
        "is told a wrong size of a snapshot".into()
    });
    require(expected.is_none_or(|expected| expected == content), || {
        format!("gets a snapshot that differs from the state at revision {}", before.revision())
    });
    Ok(())
}

/// `None` if a fault prevents a read.
fn file_of(view: &View<MemoryStore>) -> Option<Vec<u8>> {
    let own = Options::default().versions;
    let mut walk = BackupWalk::begin(view, Versions { cluster: own.cluster, storage: own.storage });
    let (mut file, bytes) = (Vec::new(), walk.bytes());
    while (file.len() as u64) < bytes {
        file.extend(walk.advance(view, 1 << 20).ok()?);
    }
    Some(file)
}
