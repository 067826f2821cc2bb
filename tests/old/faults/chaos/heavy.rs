//! Runs expensive requests under load. Other clients must be served meanwhile, and the leader must not
//! change.

use super::{MEMBERS, Options};
use crate::harness::process::{Cluster, Server};
use quorate_web::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, StatusRequest, TxnRequest, compare,
    kv_client::KvClient, maintenance_client::MaintenanceClient, request_op,
};
use std::{
    error::Error,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};
use tonic::transport::Channel;

/// Number of keys in one delete.
const KEYS: usize = 400_000;
const KEYS_SMOKE: usize = 40_000;
/// Number of puts in each transaction that fills the store; `--max-txn-ops` allows 128 by default.
const FILL_OPS: usize = 100;
/// Maximum time between two responses to serializable reads.
const GAP_LIMIT: Duration = Duration::from_millis(200);
/// Time under load before the expensive request is sent.
const WARM_UP: Duration = Duration::from_secs(1);
/// Longest election timeout: an election caused by the request has started by then.
const AFTERMATH: Duration = Duration::from_secs(2);
/// Pause between two requests of a client.
const PAUSE: Duration = Duration::from_millis(5);

/// The longest time between two responses of one kind, over all clients together.
#[derive(Debug)]
struct Gap {
    last: Instant,
    longest: Duration,
}

impl Gap {
    fn new() -> Self {
        Self { last: Instant::now(), longest: Duration::ZERO }
    }

    fn record_response(&mut self) {
        self.longest = self.longest.max(self.last.elapsed());
        self.last = Instant::now();
    }
}

type Shared = Arc<Mutex<Gap>>;

/// Runs both expensive requests and prints their effect on other clients.
pub(super) fn run(server: Server, options: &Options) -> Result<bool, Box<dyn Error>> {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let cluster = Cluster::start(server, MEMBERS, &["--max-txn-ops=128"])?;
    let _inside = runtime.enter();
    runtime.block_on(measure(&cluster.channels()?, if options.smoke { KEYS_SMOKE } else { KEYS }))
}

async fn measure(channels: &[Channel], keys: usize) -> Result<bool, Box<dyn Error>> {
    fill(channels, keys).await?;
    let everything = |target, union| Compare {
        key: "h/".into(),
        range_end: "h0".into(),
        target,
        result: compare::CompareResult::Greater as i32,
        target_union: Some(union),
    };
    // Each compare visits every key. Together they are just below the limit for one command.
    let passes = (keys + 1_000_000) / keys;
    let txn = TxnRequest {
        compare: vec![
            everything(compare::CompareTarget::Version as i32, compare::TargetUnion::Version(0));
            passes.min(128)
        ],
        success: vec![RequestOp { request: Some(request_op::Request::RequestPut(put("h-txn"))) }],
        failure: vec![],
    };
    let mut member = KvClient::new(channels[0].clone());
    let txn = under_load(channels, "a txn at the cost limit", async {
        member
            .txn(txn)
            .await
            .map(|response| assert!(response.into_inner().succeeded, "every key has a version"))
    })
    .await?;
    let mut member = KvClient::new(channels[0].clone());
    let delete = DeleteRangeRequest { key: "h/".into(), range_end: "h0".into(), prev_kv: false };
    let delete = under_load(channels, &format!("a delete of {keys} keys"), async {
        member
            .delete_range(delete)
            .await
            .map(|response| assert_eq!(response.into_inner().deleted as usize, keys))
    })
    .await?;
    Ok(txn && delete)
}

fn put(key: &str) -> PutRequest {
    PutRequest { key: key.to_owned().into(), value: "v".into(), ..PutRequest::default() }
}

async fn fill(channels: &[Channel], keys: usize) -> Result<(), Box<dyn Error>> {
    let writers = channels.iter().cycle().take(8).enumerate().map(|(writer, channel)| {
        let mut client = KvClient::new(channel.clone());
        async move {
            for first in (writer * FILL_OPS..keys).step_by(8 * FILL_OPS) {
                let ops = (first..keys.min(first + FILL_OPS)).map(|key| put(&format!("h/{key:08}")));
                let success = ops
                    .map(|put| RequestOp { request: Some(request_op::Request::RequestPut(put)) })
                    .collect();
                client.txn(TxnRequest { success, ..TxnRequest::default() }).await?;
            }
            Ok::<_, tonic::Status>(())
        }
    });
    futures::future::try_join_all(writers).await?;
    Ok(())
}

/// Runs a request while other clients read and write, and checks the longest time between responses.
async fn under_load(
    channels: &[Channel],
    name: &str,
    command: impl Future<Output = Result<(), tonic::Status>>,
) -> Result<bool, Box<dyn Error>> {
    let (reads, writes) = (Shared::new(Mutex::new(Gap::new())), Shared::new(Mutex::new(Gap::new())));
    let ended = Arc::new(AtomicBool::new(false));
    let mut clients = Vec::new();
    for (number, channel) in channels.iter().enumerate() {
        let (mut client, ended_too, reads) =
            (KvClient::new(channel.clone()), Arc::clone(&ended), Arc::clone(&reads));
        clients.push(tokio::spawn(async move {
            let range = RangeRequest { key: "h-load".into(), serializable: true, ..RangeRequest::default() };
            while !ended_too.load(Ordering::Relaxed) {
                client.range(range.clone()).await?;
                reads.lock().expect("no client panics").record_response();
                tokio::time::sleep(PAUSE).await;
            }
            Ok::<_, tonic::Status>(())
        }));
        let (mut client, ended, writes) =
            (KvClient::new(channel.clone()), Arc::clone(&ended), Arc::clone(&writes));
        clients.push(tokio::spawn(async move {
            while !ended.load(Ordering::Relaxed) {
                client.put(put(&format!("h-load-{number}"))).await?;
                writes.lock().expect("no client panics").record_response();
                tokio::time::sleep(PAUSE).await;
            }
            Ok::<_, tonic::Status>(())
        }));
    }
    tokio::time::sleep(WARM_UP).await;
    let term = term(channels).await?;
    let begun = Instant::now();
    command.await?;
    let took = begun.elapsed();
    tokio::time::sleep(AFTERMATH).await;
    ended.store(true, Ordering::Relaxed);
    for client in clients {
        client.await??;
    }
    let same = self::term(channels).await? == term;
    let longest = |gap: &Shared| gap.lock().expect("no client panics").longest;
    let (read, written) = (longest(&reads), longest(&writes));
    // A write that follows the expensive request in the log waits until that request is applied.
    let in_time = read <= GAP_LIMIT && written <= took + GAP_LIMIT;
    println!(
        "{}{name} took {:.2} s; longest time between reads {:.3} s, between writes {:.3} s; the leader {}",
        if in_time && same { "" } else { "FAILED: " },
        took.as_secs_f64(),
        read.as_secs_f64(),
        written.as_secs_f64(),
        if same { "stayed" } else { "changed" }
    );
    Ok(in_time && same)
}

async fn term(channels: &[Channel]) -> Result<u64, tonic::Status> {
    let status = MaintenanceClient::new(channels[0].clone()).status(StatusRequest {}).await?.into_inner();
    Ok(status.raft_term)
}
