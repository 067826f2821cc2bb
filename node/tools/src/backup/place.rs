//! A directory or a prefix in an S3 bucket, with the same four blocking operations. A write is atomic and durable.

mod connector;
mod listing;

use super::{name::Folder, store::Damage};
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use bytes::Bytes;
use futures::TryStreamExt as _;
use object_store::{
    Error, ObjectStore, ObjectStoreExt as _, RetryConfig,
    aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum},
    path::Path as Key,
    prefix::PrefixStore,
};
use quorate_config::bucket_limits::{BODY_BYTES_MAX, REQUESTS_AT_ONCE, RETRIES};
use quorate_node::{
    clock::Clock,
    storage::{durable, error::failed},
};
use std::{
    env,
    fs::{self, File},
    io::{self, ErrorKind, Write as _},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread,
};
use tokio::{
    runtime::{Builder, Handle},
    sync::oneshot,
};

/// A listing of a changing place may skip an object, so it is repeated at most this often until it is stable.
pub const LISTINGS_MAX: usize = 5;
/// With this file, an operator confirms that a directory without a backup is the right one.
const BEGIN: &str = "quorate-begin";
/// The code of S3 for an object in an archive, such as Glacier.
const ARCHIVED: &str = "InvalidObjectState";

/// The cause of a [`Damage`] if the object is listed, but a lifecycle rule has moved it to an archive.
#[derive(Debug, thiserror::Error)]
#[error("the server answers {ARCHIVED}")]
pub struct Archived;

#[derive(Debug)]
pub enum Place {
    Directory(Directory),
    Bucket(Bucket),
}

#[derive(Debug)]
pub struct Directory {
    root: PathBuf,
    /// If so, an empty directory is probably a bare mount point, which would be lost with the machine.
    had_backup: AtomicBool,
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
        let Some((scheme, rest)) = url.split_once("://") else {
            return Ok(Self::Directory(Directory { root: location.into(), had_backup: false.into() }));
        };
        let (name, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        let is_valid = |letter: char| letter.is_ascii_alphanumeric() || "-._".contains(letter);
        let invalid = || format!("{url} is invalid: expected s3://BUCKET/PREFIX or a directory");
        ensure!(scheme == "s3" && !name.is_empty() && name.chars().all(is_valid), invalid());
        let mut builder = AmazonS3Builder::from_env();
        // A bucket with Object Lock takes no upload without a checksum. The variable is that of Amazon's tools.
        let is_optional = env::var("AWS_REQUEST_CHECKSUM_CALCULATION")
            .is_ok_and(|when| when.eq_ignore_ascii_case("when_required"));
        if !is_optional && builder.get_config_value(&AmazonS3ConfigKey::Checksum).is_none() {
            builder = builder.with_checksum_algorithm(Checksum::SHA256);
        }
        if env::var("AWS_EC2_METADATA_DISABLED").is_ok_and(|value| value.eq_ignore_ascii_case("true")) {
            builder = builder.with_metadata_endpoint(connector::NO_METADATA);
        }
        let store = builder
            .with_bucket_name(name)
            // Some servers lack it, and each call deletes a single object anyway.
            .with_disable_bulk_delete(true)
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

    /// From now on, a directory without a backup is an error.
    pub fn expect_backup(&self) {
        if let Self::Directory(directory) = self {
            directory.had_backup.store(true, Ordering::Relaxed);
        }
    }

    /// Fails if the place can never be written. A full one may still be pruned.
    pub fn prepare(&self) -> Result<()> {
        const PROBE: &str = "quorate-probe";
        match self {
            Self::Directory(Directory { root, .. }) => {
                Ok(create_directory(root).map_err(failed("create", root))?)
            }
            Self::Bucket(_) => match self.put(PROBE, Vec::new()).and_then(|()| self.delete(PROBE)) {
                Err(error) if error.to_string().contains("AccessDenied") => Err(error),
                _ => Ok(()),
            },
        }
    }

    /// The names and sizes of the objects, at least in the wanted folders.
    pub fn list(&self, is_wanted: fn(&str) -> bool) -> Result<Vec<(String, u64)>> {
        match self {
            Self::Directory(directory @ Directory { root, .. }) => {
                directory.require_volume()?;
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
            Self::Directory(Directory { root, .. }) => {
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
                        Ok(found) if found.meta.size > BODY_BYTES_MAX as u64 => Err(Error::Generic {
                            store: "S3",
                            source: format!("the object has more than {BODY_BYTES_MAX} bytes").into(),
                        }),
                        found => found?.bytes().await.map(Some),
                    }
                })
                .map_err(|error| {
                    if error.to_string().contains(ARCHIVED) {
                        let advice = "to use it, restore it from the archive first";
                        return anyhow!(Archived)
                            .context(Damage(format!("{}/{name} is archived: {advice}", bucket.url)));
                    }
                    anyhow!("{error:#}. If only the object {name} stays unreadable, delete it")
                }),
        }
    }

    pub fn put(&self, name: &str, bytes: Vec<u8>) -> Result<()> {
        match self {
            Self::Directory(directory @ Directory { root, .. }) => {
                let path = root.join(name);
                if !durable::parent(&path).is_dir() {
                    directory.require_volume()?;
                }
                if let Err(error) = write_file(&path, &bytes) {
                    bail!("cannot write to {}: {error}; check its space and permissions", root.display());
                }
                self.expect_backup();
                Ok(())
            }
            Self::Bucket(bucket) => bucket.run("write to", name, |store, key| async move {
                store.put(&key, bytes.into()).await.map(drop)
            }),
        }
    }

    /// A missing object is no error.
    pub fn delete(&self, name: &str) -> Result<()> {
        match self {
            Self::Directory(Directory { root, .. }) => {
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

    /// Removes a folder if it is empty. A bucket has no folders.
    pub fn remove_folder(&self, name: &str) {
        if let Self::Directory(Directory { root, .. }) = self {
            let _ = fs::remove_dir(root.join(name));
        }
    }

    /// Calls `request` for each item, and returns the results in order. A distant bucket gets several requests at a
    /// time, because it could not keep up with one after the other.
    pub fn for_each<I: Sync, T: Send>(
        &self,
        items: &[I],
        request: impl Fn(&I) -> Result<T> + Sync,
    ) -> Result<Vec<T>> {
        let threads = if let Self::Bucket(_) = self { REQUESTS_AT_ONCE } else { 1 };
        let request = &request;
        thread::scope(|scope| {
            let spawn = |share| {
                let work = move || <[I]>::iter(share).map(request).collect::<Result<Vec<T>>>();
                thread::Builder::new().spawn_scoped(scope, work)
            };
            let shares = items.chunks(items.len().div_ceil(threads).max(1));
            let running =
                shares.map(spawn).collect::<io::Result<Vec<_>>>().context("cannot start a thread")?;
            let mut results = Vec::new();
            for share in running {
                results.extend(share.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
            }
            Ok(results)
        })
    }
}

impl Directory {
    fn require_volume(&self) -> Result<()> {
        if !self.had_backup.load(Ordering::Relaxed) {
            return Ok(());
        }
        let root = &self.root;
        let entries = if_found(fs::read_dir(root)).map_err(failed("read", root))?;
        let mut names =
            entries.into_iter().flatten().flatten().filter_map(|entry| entry.file_name().into_string().ok());
        ensure!(
            names.any(|name| name == BEGIN || Folder::parse(&name).is_some()),
            "{0} no longer has the backup: mount its volume. To begin a new backup there, create the file {0}/{BEGIN}",
            root.display()
        );
        Ok(())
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
        let code = listing::element(&cause, "Code");
        let message = listing::element(&cause, "Message").map(|text| format!(". The server says: {text}"));
        let next_step = match code.unwrap_or_default() {
            "NoSuchBucket" => "create the bucket, or correct its name",
            "AccessDenied" => {
                "allow these credentials to list, read, write and delete objects below the prefix"
            }
            "ExpiredToken" | "InvalidToken" | "InvalidAccessKeyId" | "SignatureDoesNotMatch" => {
                "renew AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN, and restart"
            }
            _ if cause.contains("x-amz-checksum") && !cause.contains("Object Lock") => {
                "if the server knows no checksums, set AWS_REQUEST_CHECKSUM_CALCULATION=when_required"
            }
            _ if cause == connector::NO_CREDENTIALS => "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            "RequestTimeTooSkewed" => "correct the clock of this machine",
            code if code.contains("Quota") || code.contains("Full") => "give the bucket more space",
            _ if cause.contains("certificate") => {
                "set AWS_CA_BUNDLE to a file with the server's CA certificates"
            }
            _ => {
                "check AWS_ENDPOINT_URL, AWS_REGION and the credentials, and that the server runs and has space"
            }
        };
        let text = format!("{}; {next_step}{}", code.unwrap_or(cause.as_str()), message.unwrap_or_default());
        anyhow!("cannot {doing} {}: {}", self.url, text.replace(char::is_control, " "))
    }
}
