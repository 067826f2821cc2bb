use super::*;
use crate::backup::directory::BackupDir;
use futures::StreamExt as _;
use object_store::memory::InMemory;
use quorate_core::types::Revision;
use quorate_etcd::Base;
use std::sync::Arc;
use tempfile::TempDir;

async fn start() -> (TempDir, Mirror, History) {
    let folder = tempfile::tempdir().unwrap();
    let bucket = Bucket { url: "s3://test".into(), store: Arc::new(InMemory::new()) };
    let mut mirror = Mirror::open(bucket, folder.path().join("first"), false).await.unwrap();
    mirror.claim().await.unwrap();
    let history = BackupDir::open(&mirror.copy.root, None).unwrap().begin_history().unwrap();
    (folder, mirror, history)
}

/// The content of a file for a reader of the bucket.
async fn stored(mirror: &Mirror, path: &Path) -> Option<Vec<u8>> {
    let (bucket, mut content) = (&mirror.bucket, Vec::new());
    let files = bucket.files(&bucket.head().await.unwrap().unwrap().0).await.unwrap();
    for piece in files.get(&mirror.copy.name(path))?.pieces() {
        content.extend_from_slice(&bucket.get(*piece).await.unwrap());
    }
    Some(content)
}

fn add_snapshot(history: &History, time: u64, bytes: u64) -> PathBuf {
    let base = Base { revision: Revision(1), time: WallMs(time), ..Base::default() };
    File::create(history.unfinished_snapshot()).unwrap().set_len(bytes).unwrap();
    history.add(&base).unwrap();
    history.snapshot(&base)
}

#[tokio::test]
async fn a_growing_or_cut_file_keeps_few_objects() {
    let (_folder, mut mirror, history) = start().await;
    let path = history.changes_from(Revision(2));
    for length in (1..100).chain([50, 60]) {
        let content = Vec::from_iter(0_u8..length);
        fs::write(&path, &content).unwrap();
        assert!(mirror.upload(None).await.unwrap());
        let (before, used) = mirror.used();
        mirror.bucket.sweep(before, used).await.unwrap();
        assert_eq!(stored(&mirror, &path).await, Some(content));
        assert!(mirror.bucket.store.list(None).count().await <= 8);
    }
}

#[tokio::test]
async fn half_a_snapshot_delays_no_change_and_replaces_nothing() {
    let (_folder, mut mirror, history) = start().await;
    let old = add_snapshot(&history, 1, 1);
    assert!(mirror.upload(None).await.unwrap());
    let new = add_snapshot(&history, 2, PIECE_BYTES * PIECES_AT_ONCE as u64 + 1);
    let changes = history.changes_from(Revision(2));
    fs::write(&changes, "change").unwrap();
    fs::remove_file(&old).unwrap();
    for is_complete in [false, true] {
        assert_eq!(mirror.upload(None).await.unwrap(), is_complete);
        assert_eq!(stored(&mirror, &new).await.is_some(), is_complete);
        assert_eq!(stored(&mirror, &old).await.is_none(), is_complete);
        assert!(stored(&mirror, &changes).await.is_some());
    }
}

#[tokio::test]
async fn an_older_snapshot_stays_only_in_the_bucket() {
    let (_folder, mut mirror, history) = start().await;
    let paths = [1, 2].map(|time| add_snapshot(&history, time, 3));
    for _ in 0..2 {
        assert!(mirror.upload(Some(WallMs(2))).await.unwrap());
    }
    assert_eq!(stored(&mirror, &paths[0]).await, Some(vec![0; 3]));
    assert_eq!(paths.map(|path| path.metadata().unwrap().len()), [0, 3]);
}

#[tokio::test]
async fn the_head_stays_small_with_many_files() {
    let (_folder, mut mirror, history) = start().await;
    let path = |revision| history.changes_from(Revision(revision));
    (0..500).for_each(|revision| fs::write(path(revision), [7]).unwrap());
    mirror.upload(None).await.unwrap();
    fs::remove_file(path(0)).unwrap();
    mirror.upload(None).await.unwrap();
    assert_eq!(mirror.head.recent.len(), 1);
    assert_eq!(stored(&mirror, &path(0)).await, None);
    assert_eq!(stored(&mirror, &path(1)).await, Some(vec![7]));
}

#[tokio::test]
async fn a_lost_response_does_not_stop_the_writer() {
    let (_folder, mut mirror, _) = start().await;
    mirror.bucket.replace_head(&mirror.head, mirror.condition.clone()).await.unwrap().unwrap();
    assert!(mirror.upload(None).await.unwrap());
}

#[tokio::test]
async fn a_replaced_writer_cannot_change_the_backup() {
    let (folder, mut first, history) = start().await;
    first.upload(None).await.unwrap();
    let (before, used) = first.used();
    let mut second = Mirror::open(first.bucket.clone(), folder.path().join("second"), true).await.unwrap();
    second.claim().await.unwrap();
    let path = history.changes_from(Revision(2));
    fs::write(second.copy.root.join(first.copy.name(&path)), [2]).unwrap();
    second.upload(None).await.unwrap();
    fs::write(&path, [1]).unwrap();
    assert!(first.upload(None).await.unwrap_err().is::<InUse>());
    first.bucket.sweep(before, used).await.unwrap();
    assert_eq!(stored(&first, &path).await, Some(vec![2]));
}
