//! Server processes under test: starts them, waits until they are ready, kills, stops and restarts them, and
//! cleans up.

use crate::harness::{programs, sealed_log::MASTER_KEY_LINE};
use nix::{
    sys::{
        signal::{Signal, kill},
        wait::{Id, WaitPidFlag, WaitStatus, waitid},
    },
    time::ClockId,
    unistd::Pid,
};
use quorate_web::proto::etcdserverpb::{StatusRequest, maintenance_client::MaintenanceClient};
use sha1::{Digest, Sha1};
use std::{
    error::Error,
    fs::File,
    net::TcpListener,
    ops::Range,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixListener},
    },
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    sync::{
        Arc, LazyLock,
        atomic::{AtomicU32, Ordering},
    },
    time::{Duration, Instant},
};
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tonic::transport::{Channel, Endpoint};

/// If this variable is set, every Quorate member encrypts its data directory, in all suites.
const ENCRYPTED: &str = "QUORATE_ENCRYPTED";
/// Time limit for a member to become ready.
const READY_LIMIT: Duration = Duration::from_secs(180);
/// Time limit for the election of a leader.
const LEADER_LIMIT: Duration = Duration::from_secs(60);
/// Time limit for retrying a membership change, and the pause between two attempts.
const CHANGE_LIMIT: Duration = Duration::from_secs(60);
const CHANGE_PAUSE: Duration = Duration::from_millis(100);

/// The server program to run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Server {
    Etcd,
    /// etcd 3.4, for the v2 API.
    EtcdV2,
    Quorate,
}

impl Server {
    pub fn name(self) -> &'static str {
        match self {
            Self::Etcd => "etcd",
            Self::EtcdV2 => "etcd 3.4",
            Self::Quorate => "quorate",
        }
    }

    pub fn binary(self) -> Result<PathBuf, Box<dyn Error>> {
        match self {
            Self::Etcd => Ok(programs::etcd_tools()?.join("etcd")),
            Self::EtcdV2 => programs::etcd_v2(),
            Self::Quorate => programs::quorate(),
        }
    }
}

/// One server process under test, with everything needed to start it again.
#[derive(Debug)]
pub struct Member {
    pub name: String,
    pub client: String,
    pub peer: String,
    pub data_dir: PathBuf,
    pub log: PathBuf,
    /// A command that runs the member, such as `prlimit` with its options. The command must replace itself by
    /// the member with `exec`.
    pub wrapper: Vec<String>,
    pub arguments: Vec<String>,
    pub environment: Vec<(String, String)>,
    pub binary: PathBuf,
    child: Option<Child>,
    /// Offset in the log file where the output of the current incarnation begins, in bytes.
    log_start: u64,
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
    pub fn on_loopback(size: usize) -> std::io::Result<Vec<Self>> {
        let address = || free_port().map(|port| format!("127.0.0.1:{port}"));
        (0..size).map(|_| Ok(Self { client: address()?, peer: address()?, wrapper: Vec::new() })).collect()
    }
}

/// A cluster of server processes under test.
#[derive(Debug)]
pub struct Cluster {
    pub server: Server,
    pub members: Vec<Member>,
    /// Deleted with all its content when the last cluster that uses it is dropped.
    folder: Arc<TempDir>,
}

/// Below the range of ephemeral ports, so that no connection takes a free port before a member listens on it.
const PORTS: Range<u32> = 10_000..32_000;
/// Number of ports that one suite reserves.
const SUITE_PORTS: u32 = 2_000;

/// Returns a free port. No other suite takes it, not even while its member is stopped.
pub fn free_port() -> std::io::Result<u16> {
    static RESERVED: LazyLock<Option<(u32, UnixListener)>> = LazyLock::new(reserve_ports);
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    let (first, _) =
        RESERVED.as_ref().ok_or_else(|| std::io::Error::other("other suites have reserved all ports"))?;
    let next = || first + TAKEN.fetch_add(1, Ordering::Relaxed) % SUITE_PORTS;
    let mut tried = (0..SUITE_PORTS).map(|_| u16::try_from(next()).expect("below 32,000"));
    tried
        .find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok())
        .ok_or_else(|| std::io::ErrorKind::AddrInUse.into())
}

/// Returns the first of [`SUITE_PORTS`] ports, and the lock for them. The lock is an abstract socket, because
/// it belongs to the same network namespace as the ports and ends with the process.
fn reserve_ports() -> Option<(u32, UnixListener)> {
    PORTS.step_by(SUITE_PORTS as usize).find_map(|first| {
        let name = SocketAddr::from_abstract_name(format!("quorate-tests-ports-{first}")).ok()?;
        Some((first, UnixListener::bind_addr(&name).ok()?))
    })
}

/// The member ID that etcd derives from a peer URL and the default cluster token.
fn member_id(peer: &str) -> [u8; 8] {
    let digest = Sha1::digest(format!("http://{peer}etcd-cluster"));
    digest[..8].try_into().expect("a digest is longer")
}

impl Cluster {
    /// Starts `size` members on loopback with etcd's flags and waits until all are ready.
    pub fn start(server: Server, size: usize, extra: &[&str]) -> Result<Self, Box<dyn Error>> {
        Self::start_at(server, Site::on_loopback(size)?, extra)
    }

    /// Starts one member at each site and waits until all are ready.
    pub fn start_at(server: Server, sites: Vec<Site>, extra: &[&str]) -> Result<Self, Box<dyn Error>> {
        let mut cluster = Self::prepare(server, sites, extra)?;
        cluster.members.iter_mut().try_for_each(Member::start)?;
        cluster.members.iter().try_for_each(Member::wait_ready)?;
        Ok(cluster)
    }

    /// Configures one member for each site without starting any.
    pub fn prepare(server: Server, sites: Vec<Site>, extra: &[&str]) -> Result<Self, Box<dyn Error>> {
        Self::prepare_with(server, &server.binary()?, sites, extra)
    }

    /// Like [`Self::prepare`], with a given binary of the server.
    pub fn prepare_with(
        server: Server,
        binary: &Path,
        mut sites: Vec<Site>,
        extra: &[&str],
    ) -> Result<Self, Box<dyn Error>> {
        let folder = tempfile::Builder::new().prefix("quorate-tests-").tempdir()?;
        let master_keys = folder.path().join("master-keys");
        let encrypted = (server == Server::Quorate && std::env::var_os(ENCRYPTED).is_some())
            .then(|| master_keys.display().to_string());
        if encrypted.is_some() {
            std::fs::write(&master_keys, MASTER_KEY_LINE)?;
        }
        let encrypted: Vec<&str> =
            encrypted.iter().flat_map(|path| ["--encryption-key-file", path]).collect();
        let mut members = Vec::new();
        // etcd sorts lists by member ID, which is derived from the peer address. Naming members in that order
        // makes outputs reproducible.
        sites.sort_by_key(|site| member_id(&site.peer));
        for (number, Site { client, peer, wrapper }) in (1..).zip(sites) {
            let name = format!("m{number}");
            members.push(Member {
                client,
                peer,
                data_dir: folder.path().join(&name),
                log: folder.path().join(format!("{name}.log")),
                wrapper,
                arguments: Vec::new(),
                environment: Vec::new(),
                binary: binary.to_owned(),
                child: None,
                log_start: 0,
                name,
            });
        }
        let initial =
            members.iter().map(|m| format!("{}=http://{}", m.name, m.peer)).collect::<Vec<_>>().join(",");
        for member in &mut members {
            let (client, peer) = (format!("http://{}", member.client), format!("http://{}", member.peer));
            member.arguments = [
                "--name",
                &member.name,
                "--data-dir",
                member.data_dir.to_str().ok_or("data directory is not UTF-8")?,
                "--listen-client-urls",
                &client,
                "--advertise-client-urls",
                &client,
                "--listen-peer-urls",
                &peer,
                "--initial-advertise-peer-urls",
                &peer,
                "--initial-cluster",
                &initial,
            ]
            .iter()
            .chain(&encrypted)
            .chain(extra)
            .map(ToString::to_string)
            .collect();
        }
        Ok(Self { server, members, folder: Arc::new(folder) })
    }

    /// Starts all members that do not run, and waits until all are ready.
    pub fn start_all(&mut self) -> Result<(), Box<dyn Error>> {
        self.members.iter_mut().filter(|member| member.pid().is_none()).try_for_each(Member::start)?;
        self.members.iter().try_for_each(Member::wait_ready)
    }

    /// The folder of this cluster, where suites may put their own files.
    pub fn folder(&self) -> &Path {
        self.folder.path()
    }

    /// Configures a single-member cluster with the flags of this cluster's first member, on free ports and
    /// without data. The member is not started.
    pub fn single_member(&self, name: &str) -> Result<Member, Box<dyn Error>> {
        let mut single = self.members[0].clone_configuration(name);
        single.client = format!("127.0.0.1:{}", free_port()?);
        single.peer = format!("127.0.0.1:{}", free_port()?);
        single.data_dir = self.folder().join(name);
        let (client, peer) = (format!("http://{}", single.client), format!("http://{}", single.peer));
        for (option, value) in [
            ("--listen-client-urls", client.clone()),
            ("--advertise-client-urls", client),
            ("--listen-peer-urls", peer.clone()),
            ("--initial-advertise-peer-urls", peer.clone()),
            ("--initial-cluster", format!("{}={peer}", single.name)),
            ("--data-dir", single.data_dir.to_str().ok_or("data directory is not UTF-8")?.to_owned()),
        ] {
            single.set(option, &value);
        }
        Ok(single)
    }

    /// Like [`Self::single_member`], but returns a cluster that shares the folder of this one.
    pub fn single_member_cluster(&self, name: &str) -> Result<Self, Box<dyn Error>> {
        Ok(Self {
            server: self.server,
            members: vec![self.single_member(name)?],
            folder: Arc::clone(&self.folder),
        })
    }

    /// Starts all members with a TLS listener in addition to the plain one; returns the TLS addresses. The
    /// members need flags for their certificates.
    pub fn start_with_tls(&mut self) -> Result<Vec<String>, Box<dyn Error>> {
        let mut addresses = Vec::new();
        for member in &mut self.members {
            let address = format!("127.0.0.1:{}", free_port()?);
            let urls = format!("http://{},https://{address}", member.client);
            member.set("--listen-client-urls", &urls);
            member.start()?;
            addresses.push(address);
        }
        self.members.iter().try_for_each(Member::wait_ready)?;
        Ok(addresses)
    }

    /// Index of the member that reports itself as leader.
    pub fn leader(&self, runtime: &Runtime) -> Result<usize, Box<dyn Error>> {
        runtime.block_on(self.find_leader())
    }

    /// Like [`Self::leader`], for callers within a runtime.
    pub async fn find_leader(&self) -> Result<usize, Box<dyn Error>> {
        let leads = async |member: &Member| {
            let mut client = MaintenanceClient::connect(format!("http://{}", member.client)).await.ok()?;
            let status = client.status(StatusRequest::default()).await.ok()?.into_inner();
            Some(status.leader != 0 && status.header?.member_id == status.leader)
        };
        let deadline = Instant::now() + LEADER_LIMIT;
        while Instant::now() < deadline {
            for (number, member) in self.members.iter().enumerate() {
                if leads(member).await == Some(true) {
                    return Ok(number);
                }
            }
        }
        Err(format!("no member led within {LEADER_LIMIT:?}").into())
    }

    /// One channel to each member, which connects on first use. Must be called within a tokio runtime.
    pub fn channels(&self) -> Result<Vec<Channel>, tonic::transport::Error> {
        self.members.iter().map(|member| Ok(member.endpoint()?.connect_lazy())).collect()
    }

    /// The client address of each member.
    pub fn addresses(&self) -> Vec<String> {
        self.members.iter().map(|member| member.client.clone()).collect()
    }

    /// All client addresses, separated by commas, for `--endpoints`.
    pub fn endpoints(&self) -> String {
        self.addresses().join(",")
    }

    /// Total CPU time of all running members.
    pub fn cpu(&self) -> Duration {
        self.members.iter().filter_map(|m| m.cpu().ok()).sum()
    }
}

impl Member {
    pub fn start(&mut self) -> std::io::Result<()> {
        let log = File::options().create(true).append(true).open(&self.log)?;
        self.log_start = log.metadata()?.len();
        let mut command = match self.wrapper.split_first() {
            Some((wrapper, options)) => {
                let mut command = Command::new(wrapper);
                command.args(options).arg(&self.binary);
                command
            }
            None => Command::new(&self.binary),
        };
        let child = command
            .args(&self.arguments)
            .env_clear()
            .envs(self.environment.iter().cloned())
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?;
        self.child = Some(child);
        Ok(())
    }

    /// Whether `/readyz` returns success.
    pub fn is_ready(&self) -> bool {
        let ask = |path| {
            let request = ureq::get(format!("http://{}/{path}", self.client));
            request.config().timeout_global(Some(Duration::from_secs(2))).build().call()
        };
        match ask("readyz") {
            // etcd 3.4 has no `/readyz`.
            Err(ureq::Error::StatusCode(404)) => ask("health").is_ok(),
            response => response.is_ok(),
        }
    }

    /// Waits until the member is ready (`true`) or its process has ended (`false`).
    pub fn wait_ready_or_end(&mut self) -> Result<bool, Box<dyn Error>> {
        let deadline = Instant::now() + READY_LIMIT;
        while Instant::now() < deadline {
            if self.child.as_mut().is_none_or(|child| child.try_wait().is_ok_and(|status| status.is_some())) {
                return Ok(false);
            }
            if self.is_ready() {
                return Ok(true);
            }
            std::thread::park_timeout(Duration::from_millis(20));
        }
        Err(format!(
            "{} neither became ready nor ended within {READY_LIMIT:?}; its log: {}",
            self.name,
            self.log_text()?
        )
        .into())
    }

    /// Waits until the member is ready.
    pub fn wait_ready(&self) -> Result<(), Box<dyn Error>> {
        let deadline = Instant::now() + READY_LIMIT;
        while Instant::now() < deadline {
            if self.is_ready() {
                return Ok(());
            }
            std::thread::park_timeout(Duration::from_millis(20));
        }
        let log = std::fs::read_to_string(&self.log).unwrap_or_default();
        let tail =
            log.lines().rev().take(15).collect::<Vec<_>>().into_iter().rev().collect::<Vec<_>>().join("\n");
        Err(format!("{} did not become ready within {READY_LIMIT:?}; its log ends:\n{tail}", self.name)
            .into())
    }

    /// The file with the master keys of an encrypted member.
    pub fn encryption_key_file(&self) -> Option<&str> {
        let keys = self.arguments.windows(2).find(|pair| pair[0] == "--encryption-key-file");
        keys.map(|pair| pair[1].as_str())
    }

    /// Runs `quorate check` on the data directory of this stopped member.
    ///
    /// # Errors
    /// Everything that the command prints, if it finds damage.
    pub fn check_data(&self) -> Result<(), Box<dyn Error>> {
        let mut check = Command::new(&self.binary);
        check.arg("check").arg(&self.data_dir);
        check.args(self.encryption_key_file().into_iter().flat_map(|file| ["--encryption-key-file", file]));
        let output = check.env_clear().stdin(Stdio::null()).output()?;
        if output.status.success() {
            return Ok(());
        }
        let [found, error] = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
        Err(format!("`quorate check` on the data of {}: {found}{error}", self.name).into())
    }

    pub fn pid(&self) -> Option<Pid> {
        self.child.as_ref().map(|child| Pid::from_raw(i32::try_from(child.id()).expect("a pid")))
    }

    pub fn signal(&self, signal: Signal) -> Result<(), Box<dyn Error>> {
        let pid = self.pid().ok_or_else(|| format!("{} does not run", self.name))?;
        Ok(kill(pid, signal)?)
    }

    /// Sends SIGSTOP and waits until all threads have stopped.
    pub fn pause(&self) -> Result<(), Box<dyn Error>> {
        self.signal(Signal::SIGSTOP)?;
        let look = WaitPidFlag::WSTOPPED | WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT;
        waitid(Id::Pid(self.pid().expect("the process got a signal")), look)?;
        Ok(())
    }

    /// Sends SIGKILL and waits until the process has ended.
    pub fn kill(&mut self) -> Result<(), Box<dyn Error>> {
        self.signal(Signal::SIGKILL)?;
        self.wait()?;
        Ok(())
    }

    /// Waits for the process to end by itself.
    pub fn wait(&mut self) -> Result<ExitStatus, Box<dyn Error>> {
        Ok(self.child.take().ok_or_else(|| format!("{} does not run", self.name))?.wait()?)
    }

    /// Whether the process has ended. It can still be waited for and signalled.
    pub fn has_ended(&self) -> Result<bool, Box<dyn Error>> {
        let pid = self.pid().ok_or_else(|| format!("{} does not run", self.name))?;
        let look = WaitPidFlag::WEXITED | WaitPidFlag::WNOHANG | WaitPidFlag::WNOWAIT;
        Ok(waitid(Id::Pid(pid), look)? != WaitStatus::StillAlive)
    }

    /// Waits for the process to end. After the time limit, kills it and returns an error.
    pub fn wait_end(&mut self) -> Result<ExitStatus, Box<dyn Error>> {
        let deadline = Instant::now() + READY_LIMIT;
        let child = self.child.as_mut().ok_or_else(|| format!("{} does not run", self.name))?;
        while Instant::now() < deadline {
            if let Some(status) = child.try_wait()? {
                self.child = None;
                return Ok(status);
            }
            std::thread::park_timeout(Duration::from_millis(10));
        }
        self.kill()?;
        Err(format!("{} still runs after {READY_LIMIT:?}; its log: {}", self.name, self.log_text()?).into())
    }

    /// Log output of the current or most recent incarnation.
    pub fn log_text(&self) -> std::io::Result<String> {
        let bytes = std::fs::read(&self.log)?;
        let start = usize::try_from(self.log_start).unwrap_or(usize::MAX).min(bytes.len());
        Ok(String::from_utf8_lossy(&bytes[start..]).into_owned())
    }

    /// A copy of this member's configuration that logs to its own file. The copy is not started.
    pub fn clone_configuration(&self, name: &str) -> Self {
        Self {
            name: self.name.clone(),
            client: self.client.clone(),
            peer: self.peer.clone(),
            data_dir: self.data_dir.clone(),
            log: self.log.with_file_name(format!("{name}.log")),
            wrapper: Vec::new(),
            arguments: self.arguments.clone(),
            environment: Vec::new(),
            binary: self.binary.clone(),
            child: None,
            log_start: 0,
        }
    }

    /// Sets the value of a command-line option, adding the option if necessary.
    pub fn set(&mut self, option: &str, value: &str) {
        match self.arguments.iter().position(|argument| argument == option) {
            Some(at) => self.arguments[at + 1] = value.to_owned(),
            None => self.arguments.extend([option.to_owned(), value.to_owned()]),
        }
    }

    /// Removes a command-line option and its value.
    pub fn unset(&mut self, option: &str) {
        if let Some(at) = self.arguments.iter().position(|argument| argument == option) {
            self.arguments.drain(at..at + 2);
        }
    }

    /// The client endpoint of this member.
    pub fn endpoint(&self) -> Result<Endpoint, tonic::transport::Error> {
        Endpoint::from_shared(format!("http://{}", self.client))
    }

    /// Runs etcdctl against this member and returns its output.
    ///
    /// # Errors
    /// The error output of etcdctl if it fails.
    pub fn etcdctl(&self, arguments: &[&str]) -> Result<String, Box<dyn Error>> {
        let mut etcdctl = Command::new(programs::etcd_tools()?.join("etcdctl"));
        let output = etcdctl
            .env_clear()
            .args(["--endpoints", &self.client])
            .args(arguments)
            .stdin(Stdio::null())
            .output()?;
        if output.status.success() {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        Err(format!("etcdctl {}: {}", arguments.join(" "), String::from_utf8_lossy(&output.stderr).trim())
            .into())
    }

    /// Runs `etcdctl member ...`, and retries while the cluster is not ready for the change or has lost its
    /// leader because of it.
    ///
    /// # Errors
    /// The error output of etcdctl, at the latest after [`CHANGE_LIMIT`].
    pub fn change_members(&self, arguments: &[&str]) -> Result<String, Box<dyn Error>> {
        let start = Instant::now();
        let mut may_be_done = false;
        loop {
            let error = match self.etcdctl(arguments) {
                Err(error) if start.elapsed() < CHANGE_LIMIT => error.to_string(),
                outcome => return outcome,
            };
            let says = |reasons: &[&str]| reasons.iter().any(|reason| error.contains(reason));
            if says(&["request timed out"]) {
                may_be_done = true;
            } else if !says(&["in sync with leader", "unhealthy cluster"]) {
                let is_done = may_be_done && says(&["member not found", "can only promote a learner member"]);
                return if is_done { Ok(String::new()) } else { Err(error.into()) };
            }
            std::thread::sleep(CHANGE_PAUSE);
        }
    }

    /// The member ID in hexadecimal, as etcdctl expects it.
    pub fn id(&self) -> Result<String, Box<dyn Error>> {
        let status = self.etcdctl(&["endpoint", "status"])?;
        Ok(status.split(", ").nth(1).ok_or_else(|| format!("no id in: {status}"))?.to_owned())
    }

    /// Configures this member with the variables that `etcdctl member add` printed.
    pub fn join(&mut self, printed: &str) -> Result<(), Box<dyn Error>> {
        let variable = |line: &str| {
            let (name, value) = line.strip_prefix("ETCD_")?.split_once('=')?;
            Some((format!("ETCD_{name}"), value.trim_matches('"').to_owned()))
        };
        self.environment = printed.lines().filter_map(variable).collect();
        let name = self
            .environment
            .iter()
            .find(|(name, _)| name == "ETCD_NAME")
            .ok_or_else(|| format!("no ETCD_NAME in: {printed}"))?;
        self.name.clone_from(&name.1);
        for option in ["--name", "--initial-advertise-peer-urls", "--initial-cluster"] {
            if let Some(at) = self.arguments.iter().position(|argument| argument == option) {
                self.arguments.drain(at..at + 2);
            }
        }
        Ok(())
    }

    /// CPU time (user and system) of all threads.
    pub fn cpu(&self) -> Result<Duration, Box<dyn Error>> {
        let pid = self.pid().ok_or_else(|| format!("{} does not run", self.name))?;
        Ok(ClockId::pid_cpu_clock_id(pid)?.now()?.into())
    }

    /// See [`resident_bytes`].
    pub fn resident_bytes(&self) -> Result<u64, Box<dyn Error>> {
        let pid = self.child.as_ref().ok_or_else(|| format!("{} does not run", self.name))?;
        resident_bytes(pid.id())
    }
}

/// Value of a member's counter, or 0 if it is not exported yet.
pub fn metric(member: &Member, name: &str) -> Result<u64, Box<dyn Error>> {
    let text = ureq::get(format!("http://{}/metrics", member.client)).call()?.body_mut().read_to_string()?;
    let of = |line: &str| line.strip_prefix(name)?.trim().parse().ok();
    Ok(text.lines().find_map(of).unwrap_or(0))
}

/// Resident memory of a process in bytes, from `/proc`.
pub fn resident_bytes(pid: u32) -> Result<u64, Box<dyn Error>> {
    memory_bytes(&format!("/proc/{pid}/status"), "VmRSS:")
}

/// The largest resident memory of a process since its start or since [`forget_peak`], in bytes.
pub fn peak_bytes(pid: u32) -> Result<u64, Box<dyn Error>> {
    memory_bytes(&format!("/proc/{pid}/status"), "VmHWM:")
}

/// Measures the largest resident memory of a process from now on (proc(5), `clear_refs`).
pub fn forget_peak(pid: u32) -> std::io::Result<()> {
    std::fs::write(format!("/proc/{pid}/clear_refs"), "5")
}

/// Memory of the machine that programs can still use, in bytes.
pub fn memory_available() -> Result<u64, Box<dyn Error>> {
    memory_bytes("/proc/meminfo", "MemAvailable:")
}

fn memory_bytes(file: &str, field: &str) -> Result<u64, Box<dyn Error>> {
    let status = std::fs::read_to_string(file)?;
    let line = status.lines().find(|line| line.starts_with(field)).ok_or("no such field")?;
    Ok(line.split_whitespace().nth(1).ok_or("no number")?.parse::<u64>()? * 1024)
}

impl Drop for Member {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            // SIGKILL also ends stopped processes.
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}
