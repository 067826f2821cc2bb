//! The life of a member's process: open sockets and files, recover the state, serve, hand over leadership,
//! exit.

mod applicant;
mod banner;
mod discovery;
mod first_quotas;
mod first_users;
mod force;
mod getting_ready;
mod inquiry;
pub(crate) mod join;
mod moved;
pub mod outdated;
pub mod own_backup;
mod peers;
pub mod recover;
pub mod restore;
mod serve;
mod service_manager;
mod settings;
mod signals;
mod sponsor;
mod stand_in;
mod token_keys;
mod ways;

use crate::{
    clock::Clock,
    import::etcd_data,
    limits::descriptors,
    net::{
        listen::{self, Endpoint},
        tls::{Acceptor, check_files, self_signed},
        transport::PeerTls,
    },
    random,
    storage::{data_dir::DataDir, keep_files_private, unfinished::require_finished_restore},
    telemetry::{member_names::MEMBER_NAMES, threads},
    url::Url,
};
use anyhow::{Context as _, Result, anyhow};
use discovery::FirstMembers;
use nix::sys::mman::{MlockAllFlags, mlockall};
use quorate_config::{
    ClusterState, Config,
    identity::{Founding, member_id},
    tls::TlsSettings,
};
use quorate_core::{
    cluster::{admission::REMOVED, lineage::NewLineage, revisions, survivors},
    types::{LineageId, MemberId},
};
use recover::{Flags, RecoveredMember};
use stand_in::StandIn;
use ways::{Entered, Process};

/// Runs a member until a signal stops it or the cluster removes it.
///
/// # Errors
/// The reason why the member cannot start, for the operator.
pub fn run(config: Config, restore_backup: restore::Restore) -> Result<()> {
    for warning in &config.warnings {
        tracing::warn!(target: "quorate", "{warning}");
    }
    raise_limits(&config)?;
    config.users_file.as_deref().map(first_users::read).transpose()?;
    let sockets = Sockets::bind(&config)?;
    let directory = open_directory(&config)?;
    let tls = Tls::read(&config, &directory)?;
    log_start(&config, &directory, &sockets.clients);
    let stand_in =
        config.auto_join.then(|| StandIn::start(&sockets.probes, tls.clients.as_ref())).transpose()?;
    let system = threads::system();
    let members = || system.block_on(discovery::first_members(&config));
    let ask_cluster =
        |known| system.block_on(join::join(&members()?.members, &config.name, known, &tls.peers));
    let found = || {
        let FirstMembers { members, token } = members()?;
        // A member that never starts publishes no name, but the log must name it.
        MEMBER_NAMES.learn(members.iter().map(|(name, urls)| (member_id(urls, &token), name.clone())));
        anyhow::Ok(Founding::new(&members, &config.name, &token)?)
    };
    let is_discovered = config.discovery.is_some();
    let flags = Flags {
        founding: if is_discovered { Err(anyhow!("the members are not in the flags")) } else { found() },
        discover: if is_discovered { Some(&found) } else { None },
        join: if config.initial_cluster_state == ClusterState::Existing { Some(&ask_cluster) } else { None },
    };
    tracing::info!(
        target: "quorate", budget_bytes = config.memory.bytes, derived_from = %config.memory.because,
        "memory budget for buffers and caches (--memory-budget-bytes)"
    );
    if config.auto_join {
        sockets.clients.iter().chain(&sockets.http_clients).for_each(Endpoint::refuse_connections);
    }
    let process = Process {
        config: &config,
        endpoints: &sockets.peers,
        tls: &tls.peers,
        system: &system,
        restore_backup,
        is_forced: force::is_requested(&config, &directory)?,
    };
    let recovered = match ways::enter(&directory, &flags, config.memory, Some(&process))? {
        Entered::Member(recovered) => *recovered,
        Entered::Removed(member) => {
            log_removed(&directory, member);
            return Ok(());
        }
    };
    warn_of_ignored_flags(&config, &flags, &recovered);
    system.block_on(serve::serve(config, directory, recovered, sockets, tls, stand_in))
}

fn raise_limits(config: &Config) -> Result<()> {
    if let Err(error) = descriptors::raise_limit() {
        tracing::warn!(
            target: "quorate", %error,
            "cannot raise the limit of open files to the system's maximum"
        );
    }
    // tokio panics if it cannot open the descriptors of a runtime.
    descriptors::Descriptors::of_process().without_workers(config.workers).require_enough()?;
    if config.lock_memory { lock_memory() } else { Ok(()) }
}

/// Locks each page on its first use (`MCL_ONFAULT`), so that reserved but unused memory stays unallocated.
fn lock_memory() -> Result<()> {
    let on_fault = MlockAllFlags::from_bits_retain(nix::libc::MCL_ONFAULT);
    let locked = mlockall(MlockAllFlags::MCL_CURRENT | MlockAllFlags::MCL_FUTURE | on_fault);
    locked.map_err(|error| {
        anyhow!(
            "cannot lock memory (--memory-mlock): {error}; raise the limit of locked memory (ulimit \
             -l, LimitMEMLOCK)"
        )
    })
}

/// All listening sockets. They are bound before anything else, so that a port in use leaves the data
/// directory unchanged.
struct Sockets {
    clients: Vec<Endpoint>,
    /// `--listen-client-http-urls`: HTTP/1.1 only. If there are any, `clients` serves gRPC only.
    http_clients: Vec<Endpoint>,
    peers: Vec<Endpoint>,
    /// `--listen-metrics-urls`: metrics and health checks only.
    probes: Vec<Endpoint>,
}

impl Sockets {
    fn bind(config: &Config) -> Result<Self> {
        let bind = |urls: &[Url], flag| listen::bind_all(urls, flag, config.reuse_port);
        Ok(Self {
            clients: bind(&config.listen_client_urls, "listen-client-urls")?,
            http_clients: bind(&config.listen_client_http_urls, "listen-client-http-urls")?,
            peers: bind(&config.listen_peer_urls, "listen-peer-urls")?,
            probes: bind(&config.listen_metrics_urls, "listen-metrics-urls")?,
        })
    }
}

fn open_directory(config: &Config) -> Result<DataDir> {
    // The state store creates files with default permissions. The mask is set after the sockets are bound,
    // because other users may need access to a Unix socket.
    keep_files_private();
    own_backup::master_key::announce_sharing(config);
    require_finished_restore(&config.data_dir)?;
    etcd_data::take_over(config)?;
    let mut directory = DataDir::open(&config.data_dir, config.wal_dir.as_deref())?;
    if let Some(keeper) = directory.unlock(config.encryption_key_file.as_deref())? {
        keeper.start().map_err(no_thread)?;
    }
    Ok(directory)
}

fn no_thread(error: std::io::Error) -> anyhow::Error {
    anyhow!("cannot start a thread: {error}; check the limit of processes (ulimit -u)")
}

/// The reasons why the certificates and keys in the flags cannot be used for a start on the data of etcd.
#[must_use]
pub fn unusable_files(config: &Config) -> Vec<String> {
    let token_error = config.token_settings.as_ref().and_then(|tokens| token_keys::check(tokens).err());
    let problems = [
        check_files(&config.client_tls).err().map(|error| format!("cannot serve clients over TLS: {error}")),
        check_files(&config.peer_tls).err().map(|error| format!("cannot use TLS between members: {error}")),
        token_error.map(|error| error.to_string()),
        etcd_data::plain_leftovers(config),
    ];
    problems.into_iter().flatten().collect()
}

struct Tls {
    /// `None`: no client URL uses TLS.
    clients: Option<Acceptor>,
    peers: PeerTls,
    /// The settings of the sides that use TLS, with generated certificates.
    in_use: Vec<TlsSettings>,
}

impl Tls {
    fn read(config: &Config, directory: &DataDir) -> Result<Self> {
        let own = |settings: &TlsSettings, is_auto: bool, side: &str, urls: &[Url]| match settings.own {
            None if is_auto => self_signed::with_own(
                settings.clone(),
                &directory.root().join("fixtures").join(side),
                urls,
                config.self_signed_years,
            ),
            _ => Ok(settings.clone()),
        };
        let client_urls = [&config.listen_client_urls[..], &config.listen_client_http_urls].concat();
        let clients = own(&config.client_tls, config.client_auto_tls, "client", &client_urls)?;
        let mut in_use = Vec::from_iter(clients.own.is_some().then(|| clients.clone()));
        let clients = clients.own.is_some().then(|| Acceptor::new(&clients)).transpose();
        let clients = clients.context("cannot serve clients over TLS")?;
        let peers = if config.uses_tls_with_peers() {
            let peers = own(&config.peer_tls, config.peer_auto_tls, "peer", &config.listen_peer_urls)?;
            in_use.push(peers.clone());
            PeerTls::new(&peers, config.checks_peer_addresses).context("cannot use TLS between members")?
        } else {
            PeerTls::default()
        };
        Ok(Self { clients, peers: peers.for_member(config), in_use })
    }
}

/// As in etcd, the flags that describe a new cluster have no effect once there is data. If they differ from
/// the data, `--data-dir` may be wrong.
fn warn_of_ignored_flags(config: &Config, flags: &Flags<'_>, recovered: &RecoveredMember) {
    if recovered.founded
        || config.auto_join
        || flags.join.is_some()
        || !config.has_founding_flags && flags.discover.is_none()
    {
        return;
    }
    if flags.discover.is_some() {
        tracing::info!(target: "quorate", "ignoring the flags for discovery: this member has data");
        return;
    }
    let may_be_restored =
        config.backup.restore_from.is_some() || recovered.machine.view().lineage().restore().is_some();
    let described = match &flags.founding {
        // A restore gives the cluster another id.
        Ok(founding) if may_be_restored && founding.member == recovered.identity.member => return,
        Ok(founding) if founding.identity() == recovered.identity => return,
        Ok(founding) => {
            format!("the flags describe member {} of cluster {}", founding.member, founding.cluster)
        }
        Err(error) => format!("{error:#}"),
    };
    tracing::warn!(
        target: "quorate", member_id = %recovered.identity.member, cluster_id = %recovered.identity.cluster,
        reason = described,
        "ignoring --initial-cluster, --initial-cluster-token and --initial-advertise-peer-urls: they \
         differ from the data directory, which decides; check --data-dir"
    );
}

fn new_lineage() -> NewLineage {
    NewLineage { id: LineageId(u64::from_le_bytes(random())), began: Clock.now().wall }
}

/// As [`survivors::continue_alone`]. `bump_revision`: the value of the flag, if it is set.
///
/// # Errors
/// The member cannot continue alone: see [`survivors::AloneError`].
pub fn leave_others(
    recovered: &mut RecoveredMember,
    peer_urls: Option<Vec<String>>,
    bump_revision: Option<i64>,
) -> Result<bool> {
    let RecoveredMember { log, machine, identity, announced, .. } = recovered;
    let lineage = new_lineage();
    let bump_revision = revisions::bump_of_recovery(log, machine, bump_revision, lineage.began);
    let has_changed = survivors::continue_alone(log, machine, peer_urls, bump_revision, lineage);
    announced.lineage = log.planner.lineage();
    identity.clone_from(&log.identity);
    Ok(has_changed?)
}

/// The data directory of a removed member is kept, so that the operator can inspect it.
fn log_removed(directory: &DataDir, member: MemberId) {
    tracing::warn!(
        target: "quorate", member_id = %member, data_dir = %directory.root().display(),
        wal_dir = %directory.wal().display(),
        "{REMOVED}; to add it again, run `quorate member add`, and start it with the flags that this prints \
         and with an empty data directory (and an empty --wal-dir)"
    );
}

/// The first log line shows a new user the data directory and a command to try.
fn log_start(config: &Config, directory: &DataDir, clients: &[Endpoint]) {
    let data = std::path::absolute(directory.root()).unwrap_or_else(|_| directory.root().to_path_buf());
    let endpoint =
        clients.first().and_then(|endpoint| endpoint.urls().into_iter().next()).unwrap_or_default();
    let endpoint = endpoint.replace("[::]", "127.0.0.1");
    tracing::info!(
        target: "quorate",
        name = config.name,
        version = env!("CARGO_PKG_VERSION"),
        commit = quorate_config::release::commit(),
        etcd_version = quorate_config::flags::ETCD_VERSION,
        "starting; the data directory is {}. To write a key, run: quorate put --endpoints={endpoint} \
         greeting hello",
        data.display()
    );
}
