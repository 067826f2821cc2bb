//! Sends a snapshot to a member behind a slow link. The member must receive the state only once and then keep
//! up with the log. This process forwards the connections between the members and delays the data for the
//! slow one. Clients connect directly.

use super::{ABSENT, INSTALL_LIMIT, POLL, metric};
use crate::harness::process::{Cluster, Server, Site, free_port};
use quorate_web::proto::etcdserverpb::{
    PutRequest, StatusRequest, kv_client::KvClient, maintenance_client::MaintenanceClient,
};
use std::{
    error::Error,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpListener, TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    sync::mpsc,
    time::{Instant, sleep_until},
};
use tonic::transport::Channel;

const MEMBERS: usize = 3;
const FLAGS: [&str; 8] = [
    "--snapshot-count",
    "100",
    "--snapshot-catchup-entries",
    "50",
    "--max-request-bytes",
    "10000000",
    "--quota-backend-bytes",
    "8589934592",
];
/// Number of small writes that the member misses, more than the log of the others keeps.
const MISSED: usize = 2_000;
/// Maximum number of bytes that are forwarded at once.
const PIECE_BYTES: usize = 16 << 10;
/// Maximum number of pieces in transit on one connection, more than fit into any link here.
const PIECES_MAX: usize = 4_096;
/// Maximum number of sent bytes in percent of the state. The excess is for concurrent writes and the encoding
/// of rows.
const SENT_PERCENT_MAX: u64 = 130;

/// A link, the size of the state to send over it, and the rate of concurrent writes.
#[derive(Clone, Copy)]
struct Case {
    name: &'static str,
    bytes_per_second: u64,
    round_trip: Duration,
    rows: usize,
    row_bytes: usize,
    writes_per_second: u32,
}

const SMOKE: [Case; 1] = [Case {
    name: "16 Mbit/s, 100 ms",
    bytes_per_second: 2_000_000,
    round_trip: Duration::from_millis(100),
    rows: 100,
    row_bytes: 100_000,
    writes_per_second: 20,
}];

const FULL: [Case; 2] = [
    Case {
        name: "2 Mbit/s, 200 ms, rows of 8 MB",
        bytes_per_second: 250_000,
        round_trip: Duration::from_millis(200),
        rows: 4,
        row_bytes: 8_000_000,
        writes_per_second: 10,
    },
    Case {
        name: "200 Mbit/s, 200 ms, 5 MB/s of writes",
        bytes_per_second: 25_000_000,
        round_trip: Duration::from_millis(200),
        rows: 3_000,
        row_bytes: 100_000,
        writes_per_second: 1_000,
    },
];
const WRITE_BYTES: usize = 5_000;

/// The simulated link to one member.
struct Link {
    /// `None`: unlimited.
    shape: Mutex<Option<Case>>,
    /// Time at which all previous data has left.
    free_at: Mutex<Instant>,
}

impl Link {
    /// Returns the times at which data of this size, ready now, has left and arrives.
    fn pass(&self, bytes: usize) -> (Instant, Instant) {
        let shape = *self.shape.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(Case { bytes_per_second, round_trip, .. }) = shape else {
            return (Instant::now(), Instant::now());
        };
        let mut free_at = self.free_at.lock().unwrap_or_else(PoisonError::into_inner);
        *free_at =
            (*free_at).max(Instant::now()) + Duration::from_secs_f64(bytes as f64 / bytes_per_second as f64);
        (*free_at, *free_at + round_trip)
    }
}

async fn forward(listener: TcpListener, to: String, link: Arc<Link>) {
    while let Ok((from, _)) = listener.accept().await {
        let Ok(to) = TcpStream::connect(&to).await else { continue };
        if from.set_nodelay(true).and(to.set_nodelay(true)).is_err() {
            continue;
        }
        let ((from_read, from_write), (to_read, to_write)) = (from.into_split(), to.into_split());
        tokio::spawn(carry(from_read, to_write, Some(Arc::clone(&link))));
        tokio::spawn(carry(to_read, from_write, None));
    }
}

/// Forwards data in one direction until either side closes, then closes the other one.
async fn carry(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, link: Option<Arc<Link>>) {
    let (pieces, mut passing) = mpsc::channel::<(Instant, Vec<u8>)>(PIECES_MAX);
    let arrive = async move {
        while let Some((at, piece)) = passing.recv().await {
            sleep_until(at).await;
            to.write_all(&piece).await?;
        }
        to.shutdown().await
    };
    let leave = async move {
        let mut buffer = vec![0; PIECE_BYTES];
        while let Ok(read @ 1..) = from.read(&mut buffer).await {
            let (leaves, arrives) =
                link.as_ref().map_or_else(|| (Instant::now(), Instant::now()), |link| link.pass(read));
            // No more data is read while the link is full.
            sleep_until(leaves).await;
            if pieces.send((arrives, buffer[..read].to_vec())).await.is_err() {
                return;
            }
        }
    };
    let _ = tokio::join!(arrive, leave);
}

async fn put(client: &mut KvClient<Channel>, key: String, bytes: usize) -> Result<(), tonic::Status> {
    let put = PutRequest { key: key.into(), value: vec![b'v'; bytes].into(), ..PutRequest::default() };
    client.put(put).await.map(drop)
}

/// Runs each case on its own cluster.
pub(super) fn run(smoke: bool) -> Result<bool, Box<dyn Error>> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let cases = if smoke { &SMOKE[..] } else { &FULL[..] };
    cases.iter().try_fold(true, |good, case| Ok(good & runtime.block_on(catch_up(*case))?))
}

async fn catch_up(case: Case) -> Result<bool, Box<dyn Error>> {
    let mut cluster = Cluster::prepare(Server::Quorate, Site::on_loopback(MEMBERS)?, &FLAGS)?;
    let mut links = Vec::new();
    for member in &mut cluster.members {
        let listens = format!("127.0.0.1:{}", free_port()?);
        member.set("--listen-peer-urls", &format!("http://{listens}"));
        let link = Arc::new(Link { shape: Mutex::new(None), free_at: Mutex::new(Instant::now()) });
        tokio::spawn(forward(TcpListener::bind(&member.peer).await?, listens, Arc::clone(&link)));
        links.push(link);
    }
    cluster.start_all()?;
    let channels = cluster.channels()?;
    let status = MaintenanceClient::new(channels[0].clone()).status(StatusRequest {}).await?.into_inner();
    let first_leads = status.header.is_some_and(|header| header.member_id == status.leader);
    let slow = usize::from(first_leads);
    let mut client = KvClient::new(channels[2].clone());
    for row in 0..case.rows {
        put(&mut client, format!("row{row}"), case.row_bytes).await?;
    }
    cluster.members[slow].kill()?;
    let back_at = Instant::now() + ABSENT;
    for number in 0..MISSED {
        put(&mut client, format!("missed{}", number % 100), 10).await?;
    }
    sleep_until(back_at).await;
    *links[slow].shape.lock().unwrap_or_else(PoisonError::into_inner) = Some(case);
    let ended = Arc::new(AtomicBool::new(false));
    let writers = tokio::spawn(write(client, case.writes_per_second, Arc::clone(&ended)));
    let begun = Instant::now();
    cluster.members[slow].start()?;
    let mut is_ready = false;
    while !is_ready && begun.elapsed() < INSTALL_LIMIT {
        is_ready = cluster.members[slow].is_ready();
        tokio::time::sleep(POLL).await;
    }
    let took = begun.elapsed();
    ended.store(true, Ordering::Relaxed);
    let written = writers.await??;
    let installed = metric(&cluster.members[slow], "quorate_snapshot_installed_total")?;
    let sent = cluster
        .members
        .iter()
        .map(|member| metric(member, "quorate_snapshot_sent_bytes_total"))
        .sum::<Result<u64, _>>()?;
    let whole = (case.rows * case.row_bytes) as u64;
    let good = is_ready && installed == 1 && sent * 100 <= whole * SENT_PERCENT_MAX;
    println!(
        "{}{}: {} after {:.1} s, {installed} snapshots installed, {} MB sent for a state of {} MB, \
         {written} writes meanwhile",
        if good { "" } else { "FAILED: " },
        case.name,
        if is_ready { "ready" } else { "not ready" },
        took.as_secs_f64(),
        sent / 1_000_000,
        whole / 1_000_000,
    );
    Ok(good)
}

/// Writes at a constant rate until `ended` is set; returns the number of writes.
async fn write(
    client: KvClient<Channel>,
    each_second: u32,
    ended: Arc<AtomicBool>,
) -> Result<u64, tonic::Status> {
    let mut ticks = tokio::time::interval(Duration::from_secs(1) / each_second);
    let mut tasks = tokio::task::JoinSet::new();
    let mut written = 0;
    while !ended.load(Ordering::Relaxed) {
        ticks.tick().await;
        let mut client = client.clone();
        tasks
            .spawn(async move { put(&mut client, format!("written{}", written % 1_000), WRITE_BYTES).await });
        written += 1;
        while let Some(done) = tasks.try_join_next() {
            done.expect("writes do not panic")?;
        }
    }
    Ok(written)
}
