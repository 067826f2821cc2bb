//! A directory or a prefix in an S3 bucket, with the same four blocking operations. A write is atomic and durable.

mod connector;

use super::store::Damage;
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use bytes::Bytes;
use futures::TryStreamExt as _;
use object_store::{
    Error, ObjectStore, ObjectStoreExt as _, RetryConfig, aws::AmazonS3Builder, path::Path as Key,
    prefix::PrefixStore,
};
use quorate_config::bucket_limits::RETRIES;
use quorate_node::{
    clock::Clock,
    storage::{durable, error::failed},
};
use std::{
    fs::{self, File},
    io::{self, ErrorKind, Write as _},
    path::{Path, PathBuf},
    sync::{Arc, mpsc},
    thread,
};
use tokio::{
    runtime::{Builder, Handle},
    sync::oneshot,
};

/// A listing of a changing directory may skip a file, so it is repeated at most this often until it is stable.
const LISTINGS_MAX: usize = 5;

#[derive(Debug)]
pub enum Place {
    Directory(PathBuf),
    Bucket(Bucket),
}

#[derive(Debug)]
pub struct Bucket {
    url: String,
    store: Arc<dyn ObjectStore>,
    /// Has its own thread, so callers may be inside or outside a runtime.
    runtime: Handle,
    _stop: oneshot::Sender<()>,
}

impl Place {
    /// Whether a location is a bucket or an existing directory.
    pub fn is_at(location: &Path) -> bool {
        location.is_dir() || location.to_string_lossy().contains("://")
    }

    pub fn at(location: &Path) -> Result<Self> {
        let url = location.to_str().unwrap_or_default();
        let Some((scheme, rest)) = url.split_once("://") else { return Ok(Self::Directory(location.into())) };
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
        let own = Builder::new_current_thread().enable_all().build()?;
        let (_stop, stopped) = oneshot::channel();
        let runtime = own.handle().clone();
        thread::Builder::new().name("bucket".into()).spawn(move || own.block_on(stopped))?;
        Ok(Self::Bucket(Bucket { url: url.trim_end_matches('/').to_owned(), store, runtime, _stop }))
    }

    /// Fails if the place can never be written. A full one may still be pruned.
    pub fn prepare(&self) -> Result<()> {
        const PROBE: &str = "quorate-probe";
        match self {
            Self::Directory(root) => Ok(create_directory(root).map_err(failed("create", root))?),
            Self::Bucket(_) => match self.put(PROBE, Vec::new()).and_then(|()| self.delete(PROBE)) {
                Err(error) if error.to_string().contains("AccessDenied") => Err(error),
                _ => Ok(()),
            },
        }
    }

    /// The names and sizes of the objects, at least in the wanted folders.
    pub fn list(&self, is_wanted: fn(&str) -> bool) -> Result<Vec<(String, u64)>> {
        match self {
            Self::Directory(root) => {
                let mut found = Vec::new();
                for _ in 0..LISTINGS_MAX {
                    let again = list_files(root, is_wanted).map_err(failed("read", root))?;
                    if std::mem::replace(&mut found, again) == found {
                        break;
                    }
                }
                Ok(found)
            }
            Self::Bucket(bucket) => bucket.run("read", "", |store, _| {
                store.list(None).map_ok(|object| (object.location.to_string(), object.size)).try_collect()
            }),
        }
    }

    /// `None` if the object does not exist.
    pub fn get(&self, name: &str) -> Result<Option<Bytes>> {
        match self {
            Self::Directory(root) => {
                let path = root.join(name);
                match if_found(fs::read(&path)) {
                    // A bad sector must cost only this object.
                    Err(error) if error.raw_os_error() == Some(nix::libc::EIO) => {
                        Err(Damage(format!("cannot read {}: {error}", path.display())).into())
                    }
                    read => Ok(read.map_err(failed("read", &path))?.map(Bytes::from)),
                }
            }
            Self::Bucket(bucket) => bucket
                .run("read", name, |store, key| async move {
                    match store.get(&key).await {
                        Err(Error::NotFound { .. }) => Ok(None),
                        found => found?.bytes().await.map(Some),
                    }
                })
                .map_err(|error| anyhow!("{error:#}. If only the object {name} stays unreadable, delete it")),
        }
    }

    pub fn put(&self, name: &str, bytes: Vec<u8>) -> Result<()> {
        match self {
            Self::Directory(root) => match write_file(&root.join(name), &bytes) {
                Err(error) => {
                    bail!("cannot write to {}: {error}; check its space and permissions", root.display())
                }
                Ok(()) => Ok(()),
            },
            Self::Bucket(bucket) => bucket.run("write to", name, |store, key| async move {
                store.put(&key, bytes.into()).await.map(drop)
            }),
        }
    }

    /// A missing object is no error.
    pub fn delete(&self, name: &str) -> Result<()> {
        match self {
            Self::Directory(root) => {
                let path = root.join(name);
                Ok(if_found(fs::remove_file(&path)).map(drop).map_err(failed("delete", &path))?)
            }
            Self::Bucket(bucket) => bucket.run("delete in", name, |store, key| async move {
                match store.delete(&key).await {
                    Err(Error::NotFound { .. }) => Ok(()),
                    deleted => deleted,
                }
            }),
        }
    }
}

fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    result.map(Some).or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(None) } else { Err(error) })
}

fn list_files(root: &Path, is_wanted: fn(&str) -> bool) -> io::Result<Vec<(String, u64)>> {
    let mut found = Vec::new();
    for folder in if_found(fs::read_dir(root))?.into_iter().flatten() {
        let folder = folder?.file_name().to_string_lossy().into_owned();
        if is_wanted(&folder) {
            for file in fs::read_dir(root.join(&folder))? {
                let file = file?;
                let name = format!("{folder}/{}", file.file_name().display());
                found.extend(if_found(file.metadata())?.map(|file| (name, file.len())));
            }
        }
    }
    Ok(found)
}

fn create_directory(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let new: Vec<&Path> = path.ancestors().take_while(|folder| !folder.exists()).collect();
    fs::create_dir_all(path)?;
    new.into_iter().try_for_each(durable::sync_name)
}

fn write_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    create_directory(durable::parent(path))?;
    let unfinished =
        path.with_file_name(super::name::Name::Unfinished(Clock.now().wall, super::random()).to_string());
    let written =
        File::create(&unfinished).and_then(|mut file| file.write_all(bytes).and_then(|()| file.sync_all()));
    written
        .and_then(|()| durable::rename(&unfinished, path))
        .inspect_err(|_| drop(fs::remove_file(&unfinished)))
}

impl Bucket {
    fn run<T: Send + 'static, F: Future<Output = Result<T, Error>> + Send + 'static>(
        &self,
        doing: &str,
        name: &str,
        request: impl FnOnce(Arc<dyn ObjectStore>, Key) -> F,
    ) -> Result<T> {
        let request = request(Arc::clone(&self.store), Key::from(name));
        let (done, result) = mpsc::sync_channel(1);
        self.runtime.spawn(async move { drop(done.send(request.await)) });
        result.recv()?.map_err(|error| self.failed(doing, &error))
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
