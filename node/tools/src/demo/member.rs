//! One member of the demo: its process, and the connection to it.

use anyhow::{Context as _, Result, bail, ensure};
use nix::{
    sys::{
        prctl::set_pdeathsig,
        signal::{Signal, kill},
    },
    unistd::{Pid, getppid},
};
use quorate_web::proto::etcdserverpb::{StatusRequest, maintenance_client::MaintenanceClient};
use std::{
    cell::{Cell, RefCell},
    convert::Infallible,
    env,
    ffi::OsString,
    fs::{self, File},
    net::SocketAddr,
    os::unix::process::CommandExt as _,
    path::{Path, PathBuf},
    process::{self, Child, Command, Stdio},
    time::Duration,
};
use tokio::{sync::watch, time::sleep};
use tonic::{
    Response, Status,
    transport::{Channel, Endpoint},
};

/// Time after which the demo gives up one request.
pub const REQUEST_LIMIT: Duration = Duration::from_secs(5);
/// These flags bound the history, the memory and the log of a demo that runs for days.
const BOUNDS: [&str; 4] = [
    "--auto-compaction-retention=30m",
    "--memory-budget-bytes=268435456",
    "--enable-log-rotation=true",
    r#"--log-rotation-config-json={"maxsize":1,"maxbackups":1}"#,
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum State {
    Running,
    Paused,
    Down,
}

/// The member's own report.
#[derive(Clone, Copy)]
pub struct Progress {
    pub leads: bool,
    pub has_leader: bool,
    pub term: u64,
    pub revision: i64,
}

/// The process is killed when this is dropped.
pub struct Member {
    pub name: char,
    pub address: SocketAddr,
    pub channel: Channel,
    /// The number of the newest write that was read back from this member.
    pub read_back: Cell<u64>,
    state: watch::Sender<State>,
    progress: Cell<Option<Progress>>,
    command: RefCell<Command>,
    process: RefCell<Option<Child>>,
    log: PathBuf,
}

impl Member {
    /// `peers` is the value of `--initial-cluster`. The member is not started yet.
    pub fn new(
        name: char,
        address: SocketAddr,
        peer: SocketAddr,
        peers: &str,
        directory: &Path,
    ) -> Result<Self> {
        let mut command = Command::new(env::current_exe().context("cannot find the file of this program")?);
        command
            .args(["demo", "--member-of", &process::id().to_string(), "--"])
            .args([
                format!("--name={name}"),
                format!("--data-dir={name}"),
                format!("--log-outputs={name}.log"),
                format!("--listen-client-urls=http://{address}"),
                format!("--advertise-client-urls=http://{address}"),
                format!("--listen-peer-urls=http://{peer}"),
                format!("--initial-advertise-peer-urls=http://{peer}"),
                format!("--initial-cluster={peers}"),
                format!("--initial-cluster-token=demo-{}", process::id()),
            ])
            .args(BOUNDS)
            .current_dir(directory)
            // `ETCD_` variables may describe a real member.
            .env_clear()
            // Signals of the terminal must reach only the demo.
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(Stdio::null());
        Ok(Self {
            name,
            address,
            channel: Endpoint::from_shared(format!("http://{address}"))?.connect_lazy(),
            read_back: Cell::new(0),
            state: watch::Sender::new(State::Down),
            progress: Cell::new(None),
            command: RefCell::new(command),
            process: RefCell::new(None),
            log: directory.join(format!("{name}.log")),
        })
    }

    pub fn state(&self) -> State {
        *self.state.borrow()
    }

    /// `None`: the member did not report its status.
    pub fn progress(&self) -> Option<Progress> {
        self.progress.get()
    }

    pub fn process_id(&self) -> Option<u32> {
        self.process.borrow().as_ref().map(Child::id)
    }

    /// The member must be down.
    pub fn start(&self) -> Result<()> {
        let log = File::options().create(true).append(true).open(&self.log);
        let process = log.and_then(|log| self.command.borrow_mut().stderr(log).spawn());
        self.process.replace(Some(process.with_context(|| format!("cannot start member {}", self.name))?));
        self.enter(State::Running);
        Ok(())
    }

    /// SIGKILL also ends a paused process.
    pub fn kill(&self) {
        if let Some(mut process) = self.process.take() {
            // The process may have exited already.
            let _ = process.kill();
            let _ = process.wait();
        }
        self.enter(State::Down);
    }

    pub fn set_paused(&self, is_paused: bool) -> Result<()> {
        let name = self.name;
        let id = self.process_id().with_context(|| format!("{name} is down: press {name} to restart it"))?;
        let (signal, state) =
            if is_paused { (Signal::SIGSTOP, State::Paused) } else { (Signal::SIGCONT, State::Running) };
        kill(Pid::from_raw(i32::try_from(id)?), signal)?;
        self.enter(state);
        Ok(())
    }

    fn enter(&self, state: State) {
        self.state.send_replace(state);
        self.progress.set(None);
    }

    /// Completes when the member is paused or down.
    pub async fn stopped(&self) {
        let mut states = self.state.subscribe();
        // The sender is in `self`, so this cannot fail.
        let _ = states.wait_for(|state| *state != State::Running).await;
    }

    /// Waits for the response of this member, as long as one can be expected.
    pub async fn ask<T>(
        &self,
        request: impl Future<Output = Result<Response<T>, Status>>,
    ) -> Result<T, Status> {
        tokio::select! {
            biased;
            () = self.stopped() => Err(Status::unavailable("the member is not running")),
            response = request => response.map(Response::into_inner),
            () = sleep(REQUEST_LIMIT) => Err(Status::unavailable("no response in time")),
        }
    }

    /// Updates [`Self::progress`]. Fails once if the process has exited without [`Self::kill`].
    pub async fn refresh(&self) -> Result<()> {
        let exit = self.process.borrow_mut().as_mut().and_then(|process| process.try_wait().ok().flatten());
        if let Some(exit) = exit {
            self.kill();
            let log = fs::read_to_string(&self.log).unwrap_or_default();
            let last = log.lines().next_back().unwrap_or_default();
            bail!("member {} has exited ({exit}); its log ends with: {last}", self.name);
        }
        let status = self.ask(MaintenanceClient::new(self.channel.clone()).status(StatusRequest {})).await;
        self.progress.set(status.ok().map(|status| {
            let header = status.header.unwrap_or_default();
            Progress {
                leads: status.leader == header.member_id,
                has_leader: status.leader != 0,
                term: status.raft_term,
                revision: header.revision,
            }
        }));
        Ok(())
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Becomes a member that the kernel kills when `parent` ends. The parent could request this for its child
/// only with unsafe code.
pub fn replace_this_process(parent: i32, flags: &[OsString]) -> Result<Infallible> {
    set_pdeathsig(Signal::SIGKILL)?;
    ensure!(getppid().as_raw() == parent, "the demo ended before this member started");
    let error = Command::new(env::current_exe()?).args(flags).exec();
    bail!("cannot run this program as a member: {error}")
}
