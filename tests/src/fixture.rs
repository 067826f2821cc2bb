//! A cluster that remembers its acknowledged writes, for tests that attack or damage members.

use crate::{
    cluster::{Cluster, Server},
    load::{self, Until},
    member::Member,
    message,
    wait::eventually,
};
use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use quorate_web::proto::etcdserverpb::{CompactionRequest, PutRequest};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    ops::{Deref, DerefMut},
};
use tonic::{Code, Status};

/// The flag for the smallest memory budget. Little load fills it, and the state store soon writes tables.
pub const SMALL_MEMORY: &str = "--memory-budget-bytes=67108864";
/// The last message of a removed member.
pub const REMOVED: &str = "the member has been permanently removed from the cluster";
/// Number of writes in a new fixture.
const FIRST_WRITES: usize = 10;
/// [`Fixture::put_many`] uses one client for this number of writes, up to a maximum of clients.
const WRITES_PER_CLIENT: usize = 100;
const CLIENTS_MAX: usize = 8;
/// Size of the values in one read, unless a single value is larger.
const PAGE_BYTES: usize = 1 << 20;

/// A cluster of Quorate, to which it dereferences, and the values that it must keep. Each method uses a new
/// connection, and so also shows that the member accepts one.
#[derive(Debug)]
pub struct Fixture {
    cluster: Cluster,
    acknowledged: RefCell<BTreeMap<Bytes, Bytes>>,
    written: Cell<usize>,
}

impl Deref for Fixture {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl DerefMut for Fixture {
    fn deref_mut(&mut self) -> &mut Cluster {
        &mut self.cluster
    }
}

impl Fixture {
    /// Starts members and writes a few values.
    pub async fn start(size: usize, flags: &[&str]) -> Result<Self> {
        Self::prepare(size, flags)?.start_and_write().await
    }

    /// Like [`Self::start`] with one member, for a test that searches its files for a key. The member ignores
    /// the variable `QUORATE_ENCRYPTED`.
    pub async fn start_unencrypted(flags: &[&str]) -> Result<Self> {
        let mut fixture = Self::prepare(1, flags)?;
        fixture.member().unset("--encryption-key-file");
        fixture.start_and_write().await
    }

    async fn start_and_write(mut self) -> Result<Self> {
        self.start_all().await?;
        self.put_many(0, FIRST_WRITES, 100).await?;
        Ok(self)
    }

    /// Configures members without starting any.
    pub fn prepare(size: usize, flags: &[&str]) -> Result<Self> {
        let cluster = Cluster::prepare(Server::Quorate, size, flags)?;
        Ok(Self { cluster, acknowledged: RefCell::default(), written: Cell::new(0) })
    }

    /// The first member.
    pub fn member(&mut self) -> &mut Member {
        &mut self.cluster.members[0]
    }

    /// The number of keys that the cluster must keep.
    pub fn keys(&self) -> usize {
        self.acknowledged.borrow().len()
    }

    /// Sends a put through the first member, and remembers it.
    pub async fn put_kept(&self, put: PutRequest) -> Result<()> {
        through_elections(async || self.put(put.clone()).await).await?;
        self.acknowledged.borrow_mut().insert(put.key, put.value);
        Ok(())
    }

    /// Writes `count` new keys through a member, from `key 000001` on, and remembers them.
    ///
    /// # Errors
    /// The [`Status`] of the first rejected put.
    pub async fn put_many(&self, member: usize, count: usize, bytes: usize) -> Result<()> {
        let client = self.members[member].client.reconnected();
        let put = async |_, _| {
            self.written.set(self.written.get() + 1);
            let key = format!("key {:06}", self.written.get());
            let mut value = load::padded(&key, self.written.get(), bytes);
            value.truncate(bytes);
            let put = PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() };
            through_elections(async || client.put(put.clone()).await).await?;
            self.acknowledged.borrow_mut().insert(put.key, put.value);
            Ok(())
        };
        let clients = (count / WRITES_PER_CLIENT).clamp(1, CLIENTS_MAX);
        let written = load::run(clients, Until::Operations(count), put).await;
        written.map(drop).with_context(|| format!("a put through {} failed", self.members[member].name))
    }

    /// Compacts the whole history, and waits until the compaction has finished.
    pub async fn compact_all(&self) -> Result<()> {
        let client = self.reconnected();
        client.kv().compact(CompactionRequest { revision: client.revision().await?, physical: true }).await?;
        Ok(())
    }

    /// Reads every acknowledged value linearizably through a member.
    pub async fn check_kept(&self, member: usize) -> Result<()> {
        let (client, name) = (self.members[member].client.reconnected(), &self.members[member].name);
        let expected: Vec<_> = self.acknowledged.borrow().clone().into_iter().collect();
        ensure!(!expected.is_empty(), "nothing was written");
        let mut page_bytes = 0;
        let pages = expected.chunk_by(|(_, value), (_, next)| {
            page_bytes += value.len();
            let fits = page_bytes + next.len() <= PAGE_BYTES;
            if !fits {
                page_bytes = 0;
            }
            fits
        });
        for page in pages.collect::<Vec<_>>() {
            let [first, last] = [0, page.len() - 1].map(|at| String::from_utf8_lossy(&page[at].0));
            let range = message::range(&first, &format!("{last}\0"));
            let response = through_elections(async || client.range(range.clone()).await).await?;
            let found: BTreeMap<_, _> = response.kvs.into_iter().map(|kv| (kv.key, kv.value)).collect();
            for (key, value) in page {
                ensure!(found.get(key) == Some(value), "{name} has lost the acknowledged value of {key:?}");
            }
        }
        Ok(())
    }

    /// Checks that these members accept a write and return every acknowledged value.
    pub async fn check_unharmed(&self, members: &[usize]) -> Result<()> {
        for &member in members {
            self.put_many(member, 1, 100).await?;
            self.check_kept(member).await?;
        }
        Ok(())
    }

    /// Starts a member, which must be unharmed.
    pub async fn start_unharmed(&mut self, member: usize) -> Result<()> {
        self.members[member].start().await?;
        self.check_unharmed(&[member]).await
    }

    /// Kills a member, then calls [`Self::start_unharmed`].
    pub async fn restart_unharmed(&mut self, member: usize) -> Result<()> {
        self.members[member].kill()?;
        self.start_unharmed(member).await
    }

    /// Adds a voting member without starting it, and returns its index.
    pub async fn add_voter(&mut self) -> Result<usize> {
        let index = self.members.len();
        let member = self.new_member(&format!("m{}", index + 1))?;
        self.members.push(member);
        self.add(index, false).await.map(|_| index)
    }

    /// Waits until a removed member logs its removal and exits successfully.
    pub async fn wait_removed(&mut self, member: usize) -> Result<()> {
        let member = &mut self.members[member];
        let (status, log) = (member.wait_end().await?, member.log_text()?);
        ensure!(status.success() && log.contains(REMOVED), "{} ended with {status}: {log}", member.name);
        Ok(())
    }
}

/// A [`Member::wrapper`] that first runs a shell command, such as `ulimit`.
pub fn after_shell(command: &str) -> Vec<String> {
    ["sh", "-c", &format!("{command} && exec \"$@\""), "sh"].map(String::from).into()
}

/// Repeats a request while it fails as during an election. Other errors are final.
async fn through_elections<T>(request: impl AsyncFn() -> Result<T, Status>) -> Result<T> {
    let attempt = async || match request().await {
        Err(status) if status.code() == Code::Unavailable && status.message().starts_with("etcdserver: ") => {
            Err(status.into())
        }
        response => Ok(Some(response)),
    };
    Ok(eventually("the cluster is available", attempt).await??)
}
