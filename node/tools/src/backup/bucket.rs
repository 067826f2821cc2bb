//! A backup directory in an S3 bucket. Objects cannot grow, so each file is stored in pieces.
//!
//! ```text
//!  PREFIX/head                 names the pieces of all files; replaced only by a conditional write
//!  PREFIX/pieces/TURN-NUMBER   a part of a file, or the list of older files; never changed
//! ```
//!
//! A piece counts only once the head names it, so a reader never sees half of an upload. Each writer has a
//! turn of its own, so it cannot overwrite the pieces of another writer.

mod connector;

use anyhow::{Context as _, Result, anyhow, ensure};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _};
use object_store::{
    Error, ObjectStore, ObjectStoreExt as _, PutMode, RetryConfig, UpdateVersion, aws::AmazonS3Builder,
    path::Path as Key, prefix::PrefixStore,
};
use quorate_config::bucket_limits::RETRIES;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    future::ready,
    path::Path,
    sync::Arc,
    time::Duration,
};
use xxhash_rust::xxh3::xxh3_64;

const HEAD: &str = "head";
const PIECES: &str = "pieces";
/// A running backup replaces the head about once a second. After this time without a change, it counts as ended.
const QUIET_TIME: Duration = Duration::from_secs(3);

#[derive(Clone, Debug)]
pub struct Bucket {
    pub url: String,
    pub store: Arc<dyn ObjectStore>,
}

/// The turn of the writer, and a number that rises within this turn.
pub type PieceId = (u64, u64);

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub struct Piece {
    pub id: PieceId,
    pub bytes: u64,
    pub hash: u64,
}

/// The content of a file.
#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub enum Stored {
    Pieces(Vec<Piece>),
    /// The description of a snapshot. Readers need all descriptions, so these cost no request.
    Text(String),
}

/// The files of a backup, by their paths within the directory.
pub type Files = BTreeMap<String, Stored>;

#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Head {
    /// A random number of the process that writes.
    pub writer: u64,
    /// Greater than the id of each named piece. It rises with each write, so no two heads are equal.
    pub next: PieceId,
    /// [`Files`] at an earlier time, so that the head stays small.
    pub older: Option<Piece>,
    /// The changes since then. `None` is a deleted file.
    pub recent: BTreeMap<String, Option<Stored>>,
}

#[derive(Debug, thiserror::Error)]
#[error(
    "{0} is missing or damaged: restore an earlier moment with --at, and let no other program change the prefix"
)]
pub struct Damaged(String);

#[derive(Debug, thiserror::Error)]
#[error("another `quorate backup` or a member writes to {0}: stop it, or choose another prefix")]
pub struct InUse(pub String);

impl Stored {
    pub fn pieces(&self) -> &[Piece] {
        match self {
            Self::Pieces(pieces) => pieces,
            Self::Text(_) => &[],
        }
    }
}

impl Bucket {
    /// `None` if the location is no URL.
    pub fn at(location: &Path) -> Result<Option<Self>> {
        let url = location.to_str().unwrap_or_default();
        let Some((scheme, rest)) = url.split_once("://") else { return Ok(None) };
        let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_valid = |letter: char| letter.is_ascii_alphanumeric() || "-._".contains(letter);
        let invalid = || format!("{url} is invalid: expected s3://BUCKET/PREFIX or a directory");
        ensure!(scheme == "s3" && !name.is_empty() && name.chars().all(is_valid), invalid());
        let store = AmazonS3Builder::from_env()
            .with_bucket_name(name)
            .with_retry(RetryConfig { max_retries: RETRIES, ..RetryConfig::default() })
            .with_http_connector(connector::Connector::new()?)
            .build()
            .map_err(|error| anyhow!("cannot use {url}: {error}; check the variables AWS_*"))?;
        let store = Arc::new(PrefixStore::new(store, Key::parse(prefix).with_context(invalid)?));
        Ok(Some(Self { url: url.trim_end_matches('/').to_owned(), store }))
    }

    /// The head, and the condition for replacing it. `None` if there is no backup.
    pub async fn head(&self) -> Result<Option<(Head, PutMode)>> {
        let (url, failed) = (&self.url, |error: Error| self.failed("read", &error));
        let found = match self.store.get(&Key::from(HEAD)).await {
            Err(Error::NotFound { .. }) => {
                // A missing bucket fails only here.
                let piece = self.store.list(Some(&Key::from(PIECES))).try_next().await.map_err(failed)?;
                ensure!(
                    piece.is_none(),
                    "{url}/{HEAD} is missing: restore this object, or choose another prefix"
                );
                return Ok(None);
            }
            found => found.map_err(failed)?,
        };
        let version = UpdateVersion { e_tag: found.meta.e_tag.clone(), version: None };
        let head: Head = serde_json::from_slice(&found.bytes().await.map_err(failed)?).with_context(|| {
            format!("{url}/{HEAD} is damaged, or from another program or a later release: choose another prefix")
        })?;
        Ok(Some((head, PutMode::Update(version))))
    }

    /// As [`Self::head`], but fails if a backup is running.
    pub async fn quiet_head(&self) -> Result<Option<(Head, PutMode)>> {
        let found = self.head().await?;
        if found.is_some() {
            tokio::time::sleep(QUIET_TIME).await;
            ensure!(self.head().await? == found, InUse(self.url.clone()));
        }
        Ok(found)
    }

    /// Returns the next condition, or `None` if this one does not hold.
    pub async fn replace_head(&self, head: &Head, condition: PutMode) -> Result<Option<PutMode>> {
        match self.store.put_opts(&Key::from(HEAD), serde_json::to_vec(head)?.into(), condition.into()).await
        {
            Ok(written) => Ok(Some(PutMode::Update(written.into()))),
            Err(Error::Precondition { .. } | Error::AlreadyExists { .. }) => Ok(None),
            Err(error) => Err(self.failed("write to", &error)),
        }
    }

    pub async fn files(&self, head: &Head) -> Result<Files> {
        let mut files: Files = match head.older {
            Some(piece) => serde_json::from_slice(&self.get(piece).await?)?,
            None => Files::new(),
        };
        files.retain(|name, _| !head.recent.contains_key(name));
        files.extend(head.recent.iter().filter_map(|(name, stored)| Some((name.clone(), stored.clone()?))));
        Ok(files)
    }

    pub async fn get(&self, piece: Piece) -> Result<Bytes> {
        let key = key(piece.id);
        let read = async { self.store.get(&key).await?.bytes().await };
        match read.await {
            Ok(bytes) if xxh3_64(&bytes) == piece.hash => Ok(bytes),
            Ok(_) | Err(Error::NotFound { .. }) => Err(Damaged(format!("{}/{key}", self.url)).into()),
            Err(error) => Err(self.failed("read", &error)),
        }
    }

    pub async fn put(&self, id: PieceId, bytes: Vec<u8>) -> Result<Piece> {
        let piece = Piece { id, bytes: bytes.len() as u64, hash: xxh3_64(&bytes) };
        self.store.put(&key(id), bytes.into()).await.map_err(|error| self.failed("write to", &error))?;
        Ok(piece)
    }

    /// Deletes the pieces before an id that are not used. No later head can name them, whichever process writes it.
    pub async fn sweep(&self, before: PieceId, used: BTreeSet<PieceId>) -> Result<()> {
        let is_unused = move |found: &Key| {
            let numbers = found.filename().and_then(|name| name.split_once('-'));
            let id: Option<PieceId> =
                numbers.and_then(|(turn, number)| turn.parse().ok().zip(number.parse().ok()));
            ready(id.is_some_and(|id| key(id) == *found && id < before && !used.contains(&id)))
        };
        let listed = self.store.list(Some(&Key::from(PIECES))).map_ok(|object| object.location);
        let mut deleted = self.store.delete_stream(listed.try_filter(is_unused).boxed());
        while deleted.try_next().await.map_err(|error| self.failed("delete in", &error))?.is_some() {}
        Ok(())
    }

    /// Omits the ID and the duration of the request, so that a lasting error is reported only once.
    fn failed(&self, doing: &str, error: &Error) -> anyhow::Error {
        let cause = quorate_node::client::root_cause(error);
        let code = cause.split_once("<Code>").and_then(|(_, rest)| rest.split('<').next());
        let next_step = match code.unwrap_or_default() {
            "NoSuchBucket" => "create the bucket, or correct its name",
            "AccessDenied" => {
                "allow these credentials to list, read, write and delete objects below the prefix"
            }
            "ExpiredToken" | "InvalidToken" | "InvalidAccessKeyId" | "SignatureDoesNotMatch" => {
                "renew AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN, and restart"
            }
            "RequestTimeTooSkewed" => "correct the clock of this machine",
            code if code.contains("Quota") || code.contains("Full") => "give the bucket more space",
            _ => {
                "check AWS_ENDPOINT_URL, AWS_REGION and the credentials, and that the server runs and has space"
            }
        };
        anyhow!("cannot {doing} {}: {}; {next_step}", self.url, code.unwrap_or(cause.as_str()))
    }
}

fn key((turn, number): PieceId) -> Key {
    Key::from(format!("{PIECES}/{turn}-{number}"))
}
