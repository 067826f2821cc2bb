//! Plays typical applications of a coordination service on three members, with the v2 API and the v3 API,
//! while leaders are killed and clients pause.

mod balance;
mod client;
mod coordinate;
mod discover;
mod elect;
mod figures;
mod lock;
mod publish;
mod queue;
mod serve;
mod session;
mod watch;
mod zookeeper;

use crate::harness::{
    checks,
    process::{Cluster, Server},
};
use client::{Api, Client, Http};
use figures::Figures;
use futures::future::LocalBoxFuture;
use std::{
    error::Error,
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::{
    task::AbortHandle,
    time::{Instant, sleep},
};

/// An error that can be passed between tasks.
type BoxError = Box<dyn Error + Send + Sync>;
type Played<'a> = LocalBoxFuture<'a, Result<(), BoxError>>;
type Scenario = (&'static str, for<'a> fn(&'a mut Fixture, &'a mut Figures) -> Played<'a>);

const MEMBERS: usize = 3;
/// Time limit for every expected event.
const LIMIT: Duration = Duration::from_secs(60);

const SCENARIOS: [Scenario; 8] = [
    ("service discovery", |fixture, figures| Box::pin(discover::play(fixture, figures))),
    ("publish and subscribe", |fixture, figures| Box::pin(publish::play(fixture, figures))),
    ("load balancing", |fixture, figures| Box::pin(balance::play(fixture, figures))),
    ("coordination", |fixture, figures| Box::pin(coordinate::play(fixture, figures))),
    ("locks", |fixture, figures| Box::pin(lock::play(fixture, figures))),
    ("queues", |fixture, figures| Box::pin(queue::play(fixture, figures))),
    ("leader election and monitoring", |fixture, figures| Box::pin(elect::play(fixture, figures))),
    ("reliable storage", |fixture, figures| Box::pin(serve::play(fixture, figures))),
];

#[derive(clap::Args, Debug)]
pub struct Options {
    /// Short run: fewer clients, less time, both APIs in parallel. Durations are printed but not checked.
    #[arg(long)]
    smoke: bool,
    /// Play only scenarios with this text in their name.
    #[arg(long, default_value = "")]
    only: String,
    /// Play the scenarios on etcd 3.4, which has both APIs: any failure is an error of the suite.
    #[arg(long)]
    self_check: bool,
    /// Instead of the scenarios, run the same Python program with kazoo against ZooKeeper, and with
    /// python-etcd and etcd3gw against Quorate.
    #[arg(long)]
    zookeeper: bool,
}

/// The cluster and clients of a scenario.
struct Fixture {
    cluster: Cluster,
    api: Api,
    is_short: bool,
    http: Http,
    /// Number of clients created so far.
    clients: AtomicUsize,
}

/// A background task that is aborted on drop.
#[derive(Debug)]
struct Task(AbortHandle);

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

fn spawn(task: impl Future<Output = impl Send + 'static> + Send + 'static) -> Task {
    Task(tokio::spawn(task).abort_handle())
}

pub fn run(options: &Options) -> Result<bool, Box<dyn Error>> {
    if options.zookeeper {
        return zookeeper::run();
    }
    let (server, flags): (_, &[&str]) =
        if options.self_check { (Server::EtcdV2, &["--enable-v2=true"]) } else { (Server::Quorate, &[]) };
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let fixture = |api| {
        let (cluster, http) = (Cluster::start(server, MEMBERS, flags)?, client::http());
        Ok::<_, Box<dyn Error>>(Mutex::new(Fixture {
            cluster,
            api,
            is_short: options.smoke,
            http,
            clients: AtomicUsize::new(0),
        }))
    };
    let fixtures = [fixture(Api::V2)?, fixture(Api::V3)?];
    let chosen = SCENARIOS.iter().filter(|(name, _)| name.contains(&options.only));
    let parts = chosen.flat_map(|scenario| [(scenario, &fixtures[0]), (scenario, &fixtures[1])]);
    let tables = Mutex::new(Vec::new());
    let passed =
        checks::run("scenarios", if options.smoke { 2 } else { 1 }, parts, |((name, play), fixture)| {
            let fixture = &mut *fixture.lock().expect("no thread panics with the lock");
            let name = format!("{name}, {}", if fixture.api == Api::V2 { "v2" } else { "v3" });
            let mut figures = Figures::new(!options.smoke);
            let played =
                runtime.block_on(play(fixture, &mut figures)).and_then(|()| fixture.restart_killed());
            let verdict =
                played.map_err(|error| format!("{name}: {error}")).and_then(|()| figures.verdict(&name));
            tables.lock().expect("no thread panics with the lock").push((name, figures));
            [verdict]
        });
    figures::print(&tables.into_inner()?);
    Ok(passed)
}

impl Fixture {
    /// Selects the value for full or short runs.
    fn full_or_short<T>(&self, whole: T, short: T) -> T {
        if self.is_short { short } else { whole }
    }

    /// Creates a client. Each client starts with another member than the previous one.
    fn client(&self) -> Result<Client, BoxError> {
        let addresses = self.cluster.members.iter().map(|member| member.client.clone()).collect();
        Client::new(self.api, &self.http, addresses, self.clients.fetch_add(1, Ordering::Relaxed))
    }

    fn clients(&self, number: usize) -> Result<Vec<Client>, BoxError> {
        (0..number).map(|_| self.client()).collect()
    }

    /// Creates a client later on another thread, with its own runtime and connections.
    fn client_for_thread(&self) -> impl FnOnce() -> Result<Client, BoxError> + Send + 'static {
        let (api, addresses) =
            (self.api, self.cluster.members.iter().map(|member| member.client.clone()).collect());
        move || Client::new(api, &client::http(), addresses, 0)
    }

    /// A client that knows only one member.
    fn client_of(&self, member: usize) -> Result<Client, BoxError> {
        Client::new(self.api, &self.http, vec![self.cluster.members[member].client.clone()], 0)
    }

    async fn leader(&self) -> Result<usize, BoxError> {
        self.cluster.find_leader().await.map_err(sendable)
    }

    /// Kills the leader and waits until its process has ended.
    async fn kill_leader(&mut self) -> Result<(), BoxError> {
        let leader = self.leader().await?;
        self.cluster.members[leader].kill().map_err(sendable)
    }

    /// Restarts all killed members.
    fn restart_killed(&mut self) -> Result<(), BoxError> {
        self.cluster.start_all().map_err(sendable)
    }
}

#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn sendable(error: Box<dyn Error>) -> BoxError {
    error.to_string().into()
}

/// Polls until the condition holds or the time limit is over; returns whether it holds.
async fn until(holds: impl Fn() -> bool) -> bool {
    let began = Instant::now();
    while !holds() && began.elapsed() < LIMIT {
        sleep(Duration::from_millis(5)).await;
    }
    holds()
}
