//! A cluster of real server processes.

use crate::{
    client::Client,
    history::sealed_log::MASTER_KEY_LINE,
    member::{Member, PROBE_LIMIT},
    ports::free_address,
    process::Process,
    programs,
    wait::eventually,
};
use anyhow::{Context as _, Result, ensure};
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use futures::future::{join_all, try_join_all};
use quorate_web::proto::etcdserverpb::{
    MemberAddRequest, MemberListRequest, MemberPromoteRequest, MemberRemoveRequest, MoveLeaderRequest,
};
use std::{
    ops::Deref,
    path::{Path, PathBuf},
    sync::Arc,
};
use tempfile::TempDir;
use tonic::{Code, Status};

/// Number of lines that a failed test shows of each member's log.
const WARNINGS_SHOWN: usize = 4;

/// The server program to run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Server {
    /// etcd 3.7.5.
    Etcd,
    /// etcd 3.4, for the v2 API.
    EtcdV2,
    Quorate,
}

impl Server {
    /// Quorate, or etcd if the variable `QUORATE_SELF_CHECK` is set. That shows the false alarms of a test.
    pub fn tested() -> Self {
        if std::env::var_os("QUORATE_SELF_CHECK").is_some() { Self::Etcd } else { Self::Quorate }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::EtcdV2 => "etcd 3.4",
            Self::Quorate => "quorate",
        }
    }

    pub fn binary(self) -> Result<PathBuf> {
        match self {
            Self::Etcd => programs::etcd_tool("etcd"),
            Self::EtcdV2 => programs::etcd_v2_tool("etcd"),
            Self::Quorate => programs::quorate(),
        }
    }
}

/// Addresses of a member, and the wrapper command that runs it there.
#[derive(Clone, Debug)]
pub struct Site {
    pub client: String,
    pub peer: String,
    /// See [`Member::wrapper`].
    pub wrapper: Vec<String>,
}

impl Site {
    /// Creates `size` sites on free ports of the loopback interface.
    pub fn on_loopback(size: usize) -> Result<Vec<Self>> {
        (0..size)
            .map(|_| Ok(Self { client: free_address()?, peer: free_address()?, wrapper: Vec::new() }))
            .collect()
    }
}

/// Members and their folder. Dropping a cluster kills the members and deletes the folder. A cluster
/// dereferences to the client of its first member.
#[derive(Debug)]
pub struct Cluster {
    pub server: Server,
    pub members: Vec<Member>,
    folder: Arc<TempDir>,
}

impl Deref for Cluster {
    type Target = Client;

    fn deref(&self) -> &Client {
        &self.members[0].client
    }
}

impl Cluster {
    /// Starts `size` members on loopback, with additional flags, and waits until all are ready.
    pub async fn start(server: Server, size: usize, flags: &[&str]) -> Result<Self> {
        let mut cluster = Self::prepare(server, size, flags)?;
        cluster.start_all().await?;
        Ok(cluster)
    }

    /// Configures `size` members on loopback without starting any.
    pub fn prepare(server: Server, size: usize, flags: &[&str]) -> Result<Self> {
        Self::prepare_at(server, Site::on_loopback(size)?, flags)
    }

    /// Configures one member for each site without starting any. If the variable `QUORATE_ENCRYPTED` is set,
    /// members of Quorate encrypt their data.
    pub fn prepare_at(server: Server, mut sites: Vec<Site>, flags: &[&str]) -> Result<Self> {
        let folder = Arc::new(TempDir::with_prefix("quorate-tests-")?);
        // etcd sorts lists by member ID, which it derives from the peer URL and the cluster token. Naming
        // members in that order makes outputs reproducible.
        let sha1 = |text: String| digest(&SHA1_FOR_LEGACY_USE_ONLY, text.as_bytes()).as_ref().to_vec();
        sites.sort_by_key(|site| sha1(format!("http://{}etcd-cluster", site.peer)));
        let initial: Vec<_> =
            (1..).zip(&sites).map(|(at, site)| format!("m{at}=http://{}", site.peer)).collect();
        let mut cluster = Self { server, members: Vec::new(), folder };
        for (number, site) in (1..).zip(sites) {
            let mut member = Member {
                name: format!("m{number}"),
                client: Client::new(&site.client),
                peer: site.peer,
                data_dir: PathBuf::new(),
                binary: server.binary()?,
                arguments: Vec::new(),
                environment: Vec::new(),
                wrapper: site.wrapper,
                process: Process::default(),
            };
            cluster.configure(&mut member);
            member.set("--initial-cluster", &initial.join(","));
            member.arguments.extend(flags.iter().map(ToString::to_string));
            cluster.members.push(member);
        }
        if server == Server::Quorate && std::env::var_os("QUORATE_ENCRYPTED").is_some() {
            cluster.encrypt()?;
        }
        Ok(cluster)
    }

    /// Sets the options for the name, data directory and addresses of a member that is alone.
    fn configure(&self, member: &mut Member) {
        member.data_dir = self.folder().join(&member.name);
        let (client, peer) = (format!("http://{}", member.client), member.peer_url());
        for (option, value) in [
            ("--name", member.name.clone()),
            ("--data-dir", member.data_dir.display().to_string()),
            ("--listen-client-urls", client.clone()),
            ("--advertise-client-urls", client),
            ("--listen-peer-urls", peer.clone()),
            ("--initial-cluster", format!("{}={peer}", member.name)),
            ("--initial-advertise-peer-urls", peer),
        ] {
            member.set(option, &value);
        }
    }

    /// Lets members that have no data yet encrypt their data directories.
    pub fn encrypt(&mut self) -> Result<()> {
        let keys = self.path("master-keys");
        std::fs::write(&keys, MASTER_KEY_LINE)?;
        for member in &mut self.members {
            member.set("--encryption-key-file", &keys);
            // Some tests start on the files of etcdutl. Earlier releases would reject the flag.
            member.environment.push(("ETCD_KEEP_PLAIN_ETCD_FILES".into(), "true".into()));
        }
        Ok(())
    }

    /// Starts all members that do not run, and waits until all are ready.
    pub async fn start_all(&mut self) -> Result<()> {
        self.members.iter_mut().filter(|member| !member.is_started()).try_for_each(Member::spawn)?;
        try_join_all(self.members.iter().map(Member::wait_ready)).await.map(drop)
    }

    /// Starts all members with a TLS listener in addition to the plain one; returns the TLS addresses. The
    /// members need flags for their certificates.
    pub async fn start_with_tls(&mut self) -> Result<Vec<String>> {
        let addresses = self.members.iter().map(|_| free_address()).collect::<Result<Vec<_>>>()?;
        for (member, address) in self.members.iter_mut().zip(&addresses) {
            member.set("--listen-client-urls", &format!("http://{},https://{address}", member.client));
        }
        self.start_all().await?;
        Ok(addresses)
    }

    /// Sends SIGKILL to all running members at the same moment, and waits until they have ended.
    pub fn kill_all(&mut self) -> Result<()> {
        self.running().try_for_each(|(_, member)| member.signal(nix::sys::signal::SIGKILL))?;
        self.members.iter_mut().filter(|member| member.is_started()).try_for_each(|member| member.kill())
    }

    /// Configures another cluster of one member in the folder of this cluster, with the flags of the first
    /// member, on free ports and without data.
    pub fn single(&self, name: &str) -> Result<Self> {
        Ok(Self {
            server: self.server,
            members: vec![self.new_member(name)?],
            folder: Arc::clone(&self.folder),
        })
    }

    /// The member of [`Self::single`]. Push it to [`Self::members`] for [`Self::add`].
    pub fn new_member(&self, name: &str) -> Result<Member> {
        let (client, peer) = (Client::new(&free_address()?), free_address()?);
        let mut member = Member { name: name.to_owned(), client, peer, ..self.members[0].twin() };
        self.configure(&mut member);
        Ok(member)
    }

    /// The folder of this cluster, where tests may put their own files.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// The path of a file in [`Self::folder`], for a command line.
    pub fn path(&self, name: &str) -> String {
        self.folder().join(name).display().to_string()
    }

    pub fn is_quorate(&self) -> bool {
        self.server == Server::Quorate
    }

    /// The client address of each member.
    pub fn addresses(&self) -> Vec<String> {
        self.members.iter().map(|member| member.client.address.clone()).collect()
    }

    /// All client addresses, separated by commas, for `--endpoints`.
    pub fn endpoints(&self) -> String {
        self.addresses().join(",")
    }

    /// The members that were started and not stopped, with their indexes.
    pub fn running(&self) -> impl Iterator<Item = (usize, &Member)> {
        self.members.iter().enumerate().filter(|(_, member)| member.is_started())
    }

    /// Waits until a member leads, and returns its index. A member does not count while another one knows a
    /// newer term.
    pub async fn leader(&self) -> Result<usize> {
        let ask = async |(index, member): (usize, &Member)| {
            let status = member.client.with_limit(PROBE_LIMIT).status().await.ok()?;
            Some((status.raft_term, status.header?.member_id == status.leader, index))
        };
        eventually("a member leads", async || {
            let newest = join_all(self.running().map(ask)).await.into_iter().flatten().max();
            Ok(newest.and_then(|(_, leads, index)| leads.then_some(index)))
        })
        .await
    }

    /// The highest term of the running members. Fails if one has ended by itself.
    pub async fn term(&self) -> Result<u64> {
        let mut term = 0;
        for (_, member) in self.running() {
            ensure!(!member.has_ended()?, "{} has ended; {}", member.name, member.last_lines());
            term = term.max(member.client.status().await?.raft_term);
        }
        Ok(term)
    }

    /// Indexes of the leader and of a running follower.
    pub async fn roles(&self) -> Result<(usize, usize)> {
        let leader = self.leader().await?;
        let (follower, _) = self.running().find(|(index, _)| *index != leader).context("no follower runs")?;
        Ok((leader, follower))
    }

    /// Kills the leader and returns its index.
    pub async fn kill_leader(&mut self) -> Result<usize> {
        let leader = self.leader().await?;
        self.members[leader].kill()?;
        Ok(leader)
    }

    /// Transfers the leadership until this member leads.
    pub async fn move_leader(&self, index: usize) -> Result<()> {
        eventually(&format!("{} leads", self.members[index].name), async || {
            let (leader, target_id) = (self.leader().await?, self.members[index].id().await?);
            if leader != index {
                self.members[leader]
                    .client
                    .maintenance()
                    .move_leader(MoveLeaderRequest { target_id })
                    .await?;
            }
            Ok(leader == index)
        })
        .await
    }

    /// Adds a member from [`Self::new_member`] to the cluster and configures it to join, but does not start
    /// it. Returns its ID.
    pub async fn add(&mut self, index: usize, is_learner: bool) -> Result<u64> {
        let peer_urls = vec![self.members[index].peer_url()];
        let request = MemberAddRequest { peer_ur_ls: peer_urls.clone(), is_learner };
        let add = async |leader: &Client| leader.members().member_add(request.clone()).await;
        self.change_members("Peer URLs already exists", add).await?;
        let leader = &self.members[self.leader().await?].client;
        let members = leader.members().member_list(MemberListRequest::default()).await?.into_inner().members;
        self.members[index].join(&members);
        Ok(members
            .iter()
            .find(|member| member.peer_ur_ls == peer_urls)
            .context("the member is not listed")?
            .id)
    }

    /// Promotes a learner once it has caught up.
    pub async fn promote(&self, id: u64) -> Result<()> {
        let promote =
            async |leader: &Client| leader.members().member_promote(MemberPromoteRequest { id }).await;
        self.change_members("can only promote a learner member", promote).await
    }

    /// Removes a member from the cluster. It stays in [`Self::members`].
    pub async fn remove(&self, id: u64) -> Result<()> {
        let remove = async |leader: &Client| leader.members().member_remove(MemberRemoveRequest { id }).await;
        self.change_members("member not found", remove).await
    }

    /// Sends a membership change to the leader, and retries while the cluster is not ready for it. After an
    /// attempt with an unknown outcome, the error `done` means that the change has happened.
    pub async fn change_members<T>(
        &self,
        done: &str,
        change: impl AsyncFn(&Client) -> Result<T, Status>,
    ) -> Result<()> {
        let mut may_be_done = false;
        eventually("the cluster accepts a membership change", async || {
            let Err(status) = change(&self.members[self.leader().await?].client).await else {
                return Ok(Some(Ok(())));
            };
            let says = |reason| status.message().contains(reason);
            // A new member serves clients a moment before the log says that it has started.
            if says("not enough started members") || says("in sync with leader") || says("unhealthy cluster")
            {
                return Err(status.into());
            }
            // etcd drops a change without a response if it comes right after an election.
            if matches!(status.code(), Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled) {
                may_be_done = true;
                return Err(status.into());
            }
            Ok(Some(if may_be_done && says(done) { Ok(()) } else { Err(status.into()) }))
        })
        .await?
    }
}

impl Drop for Cluster {
    /// Prints the last warnings and errors of each member. The test runner shows them if the test fails.
    fn drop(&mut self) {
        for member in self.members.iter().filter(|_| std::thread::current().name() != Some("main")) {
            let log = member.log_text().unwrap_or_default();
            let lines: Vec<_> = log.lines().filter(|line| !line.contains(r#""level":"info""#)).collect();
            for line in &lines[lines.len().saturating_sub(WARNINGS_SHOWN)..] {
                eprintln!("{}: {line}", member.name);
            }
        }
    }
}
