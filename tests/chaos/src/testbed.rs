//! Three real members, with a network, log pipes and disks that can fail.

mod disk;
mod log_pipe;
mod network;

use crate::{clients::probe::Outage, fault::Fault, options::Options};
use disk::Disk;
use harness::{
    authority::Authority,
    history::{recorder::Recorder, session::Login},
    prelude::*,
    secured, users,
};
use log_pipe::LogPipe;
use network::Network;
use std::{path::Path, sync::Arc};

pub const MEMBERS: usize = 3;
pub const ALL: [usize; MEMBERS] = [0, 1, 2];
/// After this time, a request of the operator is sent again.
const OPERATOR_LIMIT: Duration = Duration::from_secs(8);
const START_LIMIT: Duration = Duration::from_secs(60);

/// Dropping it kills the members and deletes their data.
pub struct Testbed {
    /// With TLS, its clients have the certificate of the user `root`.
    pub cluster: Cluster,
    pub network: Arc<Network>,
    pub logs: Vec<LogPipe>,
    /// Empty unless a fault needs them.
    pub disks: Vec<Disk>,
    authority: Option<Authority>,
}

impl Testbed {
    /// Starts the members, and waits until each has a leader. Their logs go to `folder`.
    pub async fn start(options: &Options, folder: &Path) -> Result<Self> {
        let timeout = format!("--election-timeout={}", options.election_timeout_ms);
        let flags =
            Vec::from_iter([&timeout].into_iter().chain(options.flags_and_command().0).map(String::as_str));
        let authority = options.secure.then(Authority::new).transpose()?;
        let mut cluster = match &authority {
            Some(authority) => prepare_with_tls(authority, &flags)?,
            None => Cluster::prepare(Server::Quorate, MEMBERS, &flags)?,
        };
        cluster
            .members
            .iter_mut()
            .for_each(|member| member.client = member.client.with_limit(OPERATOR_LIMIT));
        let network = Network::insert(&mut cluster.members).await?;
        let needs_disks = options.faults().into_iter().any(Fault::needs_disks);
        let disks =
            cluster.members.iter_mut().filter(|_| needs_disks).map(Disk::insert).collect::<Result<_>>()?;
        let logs = cluster
            .members
            .iter_mut()
            .map(|member| LogPipe::insert(member, folder))
            .collect::<Result<_>>()?;
        let mut testbed = Self { cluster, network, logs, disks, authority };
        ALL.into_iter().try_for_each(|member| testbed.spawn(member))?;
        let has_started = async || {
            for member in testbed.cluster.members.iter().filter(|_| testbed.ensure_running(&ALL).is_ok()) {
                member.client.with_limit(Duration::from_secs(2)).revision().await?;
            }
            Ok(())
        };
        let started = eventually_within(START_LIMIT, "all members serve", has_started).await;
        testbed.ensure_running(&ALL).context("cannot start the cluster")?;
        started.with_context(|| format!("cannot start the cluster; see the logs in {}", folder.display()))?;
        Ok(testbed)
    }

    /// The clients for the workloads. With TLS, this enables authentication.
    pub async fn admit_clients(&self) -> Result<(Vec<Client>, Option<Login>)> {
        let addresses = self.cluster.addresses();
        let Some(authority) = &self.authority else {
            return Ok((addresses.iter().map(|address| Client::new(address)).collect(), None));
        };
        let (token, shown) = (users::enable(&self.cluster).await?, authority.issue("client")?);
        let client = |address: &String| Ok(Client::tls(address, authority, Some(&shown))?.with_token(&token));
        let login = Login { user: "root".into(), password: users::PASSWORD.into() };
        Ok((addresses.iter().map(client).collect::<Result<_>>()?, Some(login)))
    }

    /// The variables of etcdctl with which a client gets in after [`Self::admit_clients`].
    pub fn credentials(&self) -> Result<Vec<(&'static str, String)>> {
        let Some(authority) = &self.authority else { return Ok(Vec::new()) };
        let shown = authority.issue("program")?;
        Ok(vec![
            ("ETCDCTL_CACERT", authority.ca()),
            ("ETCDCTL_CERT", shown.cert),
            ("ETCDCTL_KEY", shown.key),
            ("ETCDCTL_USER", "root".into()),
            ("ETCDCTL_PASSWORD", users::PASSWORD.into()),
        ])
    }

    pub fn spawn(&mut self, member: usize) -> Result<()> {
        self.cluster.members[member].spawn()?;
        self.network.set_process(member, self.cluster.members[member].pid()?);
        Ok(())
    }

    pub fn kill(&mut self, member: usize, recorder: &Recorder) -> Result<()> {
        self.cluster.members[member].kill()?;
        recorder.end_incarnation(member);
        Ok(())
    }

    /// Deletes the data of a stopped member.
    pub fn wipe(&self, member: usize) -> Result<()> {
        match self.disks.get(member) {
            Some(disk) => disk.wipe(),
            None => Ok(std::fs::remove_dir_all(&self.cluster.members[member].data_dir)?),
        }
    }

    /// Fails if one of these members has ended by itself.
    pub fn ensure_running(&self, members: &[usize]) -> Result<(), Outage> {
        let Some(&ended) =
            members.iter().find(|member| self.cluster.members[**member].has_ended().unwrap_or(false))
        else {
            return Ok(());
        };
        let what =
            format!("m{} has ended by itself; its log is {}", ended + 1, self.logs[ended].file.display());
        Err(Outage { operations: Vec::new(), what })
    }
}

fn prepare_with_tls(authority: &Authority, flags: &[&str]) -> Result<Cluster> {
    let trust = format!("--trusted-ca-file={}", authority.ca());
    let flags = [&["--client-cert-auth", &trust, users::FAST_LOGINS], flags].concat();
    let mut cluster = secured::prepare_peers(Server::Quorate, MEMBERS, authority, &flags)?;
    let (server, root) = (authority.issue("server")?, authority.issue("root")?);
    for member in &mut cluster.members {
        member.arguments.extend(server.flags("cert-file", "key-file"));
        for option in ["--listen-client-urls", "--advertise-client-urls"] {
            member.set(option, &format!("https://{}", member.client));
        }
        member.client = Client::tls(&member.client.address, authority, Some(&root))?;
    }
    Ok(cluster)
}
