//! Locks and queues as applications use them: Quorate with `quorate-client`, and etcd with its Go recipes in
//! tests/peers/recipes.

use crate::{
    SPEED_ROUNDS,
    report::{Better, Label, Measure, Row, View},
    servers::{Contestant, QUOTA, cpu, settle},
    session::Session,
};
use futures::future::try_join_all;
use harness::prelude::*;
use quorate_client::{Keys, Op, Txn};
use std::{
    collections::BTreeMap,
    convert::Infallible,
    path::PathBuf,
    process::Stdio,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    process::{Child, ChildStdin, ChildStdout, Command},
    sync::Semaphore,
    task::JoinSet,
    time::sleep,
};

const NAME: &str = "bench";
const PRODUCERS: usize = 5;
/// Producers wait while this many of their jobs are not taken, so the queue keeps its length.
const WINDOW: usize = 100;
const JOB_BYTES: usize = 100;
/// etcd's limit for the operations of a transaction.
const FILL_BATCH: usize = 128;
/// The default of the sessions of the Go recipes.
const TTL: Duration = Duration::from_secs(60);
/// A smoke run divides large counts by this number.
const SMOKE_DIVISOR: usize = 50;

#[derive(Clone, Copy, Debug)]
struct Work {
    holders: usize,
    consumers: usize,
    /// The jobs that are in the queue before the run.
    backlog: usize,
}

/// The value for `--only`, the name, and the load.
const ROWS: [(&str, &str, Work); 4] = [
    ("recipe-lock", "a lock with 10 clients", Work { holders: 10, consumers: 0, backlog: 0 }),
    ("recipe-queue-5", "a queue with 5 consumers", Work { holders: 0, consumers: 5, backlog: 0 }),
    ("recipe-queue-500", "a queue with 500 consumers", Work { holders: 0, consumers: 500, backlog: 0 }),
    (
        "recipe-queue-long",
        "a queue of 100,000 with 5 consumers",
        Work { holders: 0, consumers: 5, backlog: 100_000 },
    ),
];

impl Work {
    fn producers(self) -> usize {
        PRODUCERS.min(self.consumers)
    }

    fn tiny(self) -> Self {
        let consumers = (self.consumers / SMOKE_DIVISOR).max(self.producers());
        Self { consumers, backlog: self.backlog / SMOKE_DIVISOR, ..self }
    }
}

pub fn ids() -> Vec<&'static str> {
    ROWS.iter().map(|(id, ..)| *id).collect()
}

pub async fn run(session: &mut Session<'_>) -> Result<()> {
    let (options, rounds) = (session.options, session.options.rounds(SPEED_ROUNDS));
    let length = if options.smoke { Duration::from_millis(50) } else { options.run_time() };
    let rows: Vec<_> = ROWS.into_iter().filter(|(id, ..)| options.selects(id)).collect();
    session.expect(options.few_sizes().len() * rows.len() * rounds);
    for &size in options.few_sizes() {
        for &(id, name, work) in &rows {
            let (work, mut clusters) = (if options.smoke { work.tiny() } else { work }, BTreeMap::new());
            for contestant in session.contestants {
                let cluster = contestant.start(size, &QUOTA).await?;
                fill(&cluster, work.backlog).await?;
                clusters.insert(contestant.name, cluster);
            }
            let mut row = session.row(id, name, size);
            let run = async |contestant: &Contestant| measure(&clusters[contestant.name], work, length).await;
            session.alternate(&mut row, rounds, run).await;
            session.save(&[row])?;
        }
    }
    Ok(())
}

pub fn view(rows: &[Row<Vec<Measure>>]) -> View {
    let explanation = "Quorate has the crate `quorate-client`, and etcd has its Go recipes. A job counts from its push \
        to its end. etcd's queue deletes a job when a consumer takes it, and so loses the jobs of a consumer that \
        dies. Quorate's needs a third write to keep them. Requests are RPCs. Messages also count those on open streams.";
    View::of_measures("Locks and queues", explanation, rows, Label::RowAndMeasure)
}

/// Builds the Go clients only once, because even a build without a change takes Go a while.
fn go_program() -> Result<&'static PathBuf> {
    static BUILT: OnceLock<PathBuf> = OnceLock::new();
    if let Some(program) = BUILT.get() {
        return Ok(program);
    }
    let program = programs::go_build(".", "./recipes", "recipes")?;
    Ok(BUILT.get_or_init(|| program))
}

/// Writes jobs as docs/reference/recipe-keys.md describes them, or as the Go recipe does.
async fn fill(cluster: &Cluster, jobs: usize) -> Result<()> {
    let (client, body) = (quorate_client::Client::new(cluster.addresses())?, "j".repeat(JOB_BYTES));
    let key = |number: usize| match cluster.is_quorate() {
        true => format!("queues/{NAME}/jobs/00500/{:020}-{number:016x}", 1),
        false => format!("{NAME}/{number:019}"),
    };
    for first in (0..jobs).step_by(FILL_BATCH) {
        let batch = (first..jobs.min(first + FILL_BATCH)).map(|number| Op::put(key(number), &body));
        client.txn(Txn::of(batch)).await?;
    }
    Ok(())
}

async fn measure(cluster: &Cluster, work: Work, length: Duration) -> Result<Vec<Measure>> {
    settle(cluster, length).await;
    let mut clients = Clients::start(cluster, work).await?;
    // The warm-up lets each client open its session and its watch.
    eventually("the first operation finishes", async || Ok(clients.finished().await? > 0)).await?;
    sleep(length / 2).await;
    let before = Sample::take(cluster, &mut clients).await?;
    sleep(length).await;
    let after = Sample::take(cluster, &mut clients).await?;
    clients.stop().await?;
    // The next run must not wait for the locks of this one, nor find its jobs. A backlog has kept its length.
    if work.backlog == 0 {
        quorate_client::Client::new(cluster.addresses())?.delete(Keys::prefix("")).await?;
    }

    let finished = (after.finished - before.finished) as f64;
    // JSON has no infinity. Without a finished operation, the costs of one are at least those of the whole run.
    let each = |total: f64| total / finished.max(1.0);
    let (many, one) = if work.holders > 0 { ("hand-overs", "a hand-over") } else { ("jobs", "a job") };
    let rate = Measure::new(&format!("{many} per second"), finished / (after.at - before.at).as_secs_f64());
    Ok(vec![
        rate.with(Better::More),
        Measure::new(&format!("requests for {one}"), each(after.requests - before.requests)),
        Measure::new(&format!("messages for {one}"), each(after.messages - before.messages)),
        Measure::new(
            &format!("server CPU for {one}, µs"),
            each((after.cpu - before.cpu).as_secs_f64() * 1e6),
        ),
    ])
}

struct Sample {
    at: Instant,
    finished: u64,
    /// RPCs that the members have begun.
    requests: f64,
    /// Also counts the messages on open streams, which create and cancel watches or renew leases.
    messages: f64,
    cpu: Duration,
}

impl Sample {
    async fn take(cluster: &Cluster, clients: &mut Clients) -> Result<Self> {
        // The request for the metrics blocks, and the clients of Quorate run on this thread.
        let read = |member: &Member| {
            let client = member.client.clone();
            tokio::task::spawn_blocking(move || client.get_page("/metrics"))
        };
        let pages =
            try_join_all(cluster.members.iter().map(read)).await?.into_iter().collect::<Result<Vec<_>>>()?;
        let total = |metric: &str| {
            let lines =
                pages.iter().flat_map(|(_, page)| page.lines()).filter(|line| line.starts_with(metric));
            let sum: f64 = lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum();
            ensure!(sum > 0.0, "the members have not counted {metric}");
            Ok(sum)
        };
        Ok(Self {
            finished: clients.finished().await?,
            at: Instant::now(),
            requests: total("grpc_server_started_total")?,
            messages: total("grpc_server_msg_received_total")?,
            cpu: cpu(cluster),
        })
    }
}

/// Each client has a connection of its own, to the members in turn.
enum Clients {
    Go {
        process: Box<Child>,
        input: ChildStdin,
        output: Box<Lines<BufReader<ChildStdout>>>,
    },
    Rust {
        clients: Vec<quorate_client::Client>,
        tasks: JoinSet<Result<Infallible>>,
        finished: Arc<AtomicU64>,
    },
}

impl Clients {
    async fn start(cluster: &Cluster, work: Work) -> Result<Self> {
        if cluster.is_quorate() { Self::rust(cluster, work).await } else { Self::go(cluster, work) }
    }

    fn go(cluster: &Cluster, work: Work) -> Result<Self> {
        let mut go = Command::new(go_program()?);
        go.args(["-endpoints", &cluster.endpoints(), "-name", NAME, "-job", &"j".repeat(JOB_BYTES)]);
        let counts = [work.holders, work.producers(), work.consumers, WINDOW];
        for (flag, count) in ["-holders", "-producers", "-consumers", "-window"].into_iter().zip(counts) {
            go.arg(flag).arg(count.to_string());
        }
        let mut process =
            Box::new(go.stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true).spawn()?);
        let (input, output) = process.stdin.take().zip(process.stdout.take()).context("no pipes")?;
        Ok(Self::Go { process, input, output: Box::new(BufReader::new(output).lines()) })
    }

    async fn rust(cluster: &Cluster, work: Work) -> Result<Self> {
        let mut clients = Vec::new();
        for address in
            cluster.addresses().iter().cycle().take(work.holders + work.producers() + work.consumers)
        {
            let client = quorate_client::Client::new([address])?;
            client.get("none").await?;
            clients.push(client);
        }
        let (mut tasks, mut unused) = (JoinSet::new(), clients.iter());
        let (finished, window) = (Arc::<AtomicU64>::default(), Arc::new(Semaphore::new(WINDOW)));
        for client in unused.by_ref().take(work.holders) {
            let (lock, finished) = (client.lock(NAME).ttl(TTL), Arc::clone(&finished));
            tasks.spawn(async move {
                loop {
                    let owner = lock.acquire().await?;
                    finished.fetch_add(1, Relaxed);
                    owner.release().await?;
                }
            });
        }
        for client in unused.by_ref().take(work.producers()) {
            let (queue, window, body) = (client.queue(NAME)?, Arc::clone(&window), "j".repeat(JOB_BYTES));
            tasks.spawn(async move {
                loop {
                    window.acquire().await?.forget();
                    queue.push(&body).await?;
                }
            });
        }
        for client in unused {
            let (queue, window, finished) =
                (client.queue(NAME)?.ttl(TTL), Arc::clone(&window), Arc::clone(&finished));
            let count = move |_| {
                finished.fetch_add(1, Relaxed);
                window.add_permits(1);
                std::future::ready(Ok::<_, Infallible>(()))
            };
            tasks.spawn(async move { Err(Box::pin(queue.work(count)).await.into()) });
        }
        Ok(Self::Rust { clients, tasks, finished })
    }

    /// The number of operations so far. Fails if a client has failed.
    async fn finished(&mut self) -> Result<u64> {
        match self {
            Self::Go { input, output, .. } => {
                input.write_all(b"\n").await?;
                Ok(output.next_line().await?.context("the Go clients have ended")?.parse()?)
            }
            Self::Rust { tasks, finished, .. } => {
                tasks.try_join_next().transpose()?.transpose()?;
                Ok(finished.load(Relaxed))
            }
        }
    }

    async fn stop(self) -> Result<()> {
        match self {
            Self::Go { mut process, .. } => process.kill().await?,
            Self::Rust { clients, mut tasks, .. } => {
                tasks.shutdown().await;
                futures::future::join_all(clients.iter().map(quorate_client::Client::close)).await;
            }
        }
        Ok(())
    }
}
