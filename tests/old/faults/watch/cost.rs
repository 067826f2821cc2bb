//! The cost of watches for writers: one watch far behind that catches up from disk, many that are never read,
//! and many idle ones.

use super::{MEMBERS, verdict, writers::Writers};
use crate::harness::{
    process::{Cluster, Member, Server},
    statistics::median,
    stream::{Sequence, Stream, everything, key},
};
use quorate_web::proto::etcdserverpb::{
    PutRequest, StatusRequest, kv_client::KvClient, maintenance_client::MaintenanceClient,
};
use std::{
    error::Error,
    time::{Duration, Instant},
};
use tonic::transport::Channel;

const WRITERS: usize = 64;
/// Number of streams that are never read, each on its own connection.
const STALLED: usize = 200;
/// The smallest default flow-control window of HTTP/2, to limit the buffers of the transport.
const WINDOW_BYTES: u32 = 65_535;
const IDLE_STREAMS: usize = 100;
const IDLE_WATCHES: usize = 100;
/// Duration of measuring writers without watches.
const ALONE: Duration = Duration::from_secs(5);
/// Minimum rate of the writers with watches, relative to their rate alone.
const RATIO_LEAST: f64 = 0.8;

/// Watches that exist while another one catches up.
struct OtherWatches {
    _stalled: Vec<Stream>,
    idle: Vec<Stream>,
}

pub async fn run(
    server: Server,
    behind: i64,
    rounds: usize,
    is_checked: bool,
) -> Result<bool, Box<dyn Error>> {
    let cluster = Cluster::start(server, MEMBERS, &["--quota-backend-bytes", "8589934592"])?;
    let channels = cluster.channels()?;
    let writers = Writers::start(&channels, WRITERS, Duration::ZERO);
    writers.reach(behind + 1).await;
    let leader = leader(&cluster, &channels).await?;
    let (mut alone, mut during, mut caught_up) = (Vec::new(), Vec::new(), Vec::new());
    let mut idle_result = Ok(());
    for round in 0..rounds {
        alone.push(writers.rate_during(tokio::time::sleep(ALONE)).await.0);
        let memory = leader.resident_bytes()?;
        let (rate, outcome) = writers.rate_during(catch_up(leader, writers.newest(), behind)).await;
        let (took, others) = outcome?;
        println!(
            "round {}: {:.0} writes/s alone, {rate:.0} writes/s while a watch caught up with {behind} \
             revisions in {:.1} s; the leader's memory grew by {} MiB",
            round + 1,
            alone[round],
            took.as_secs_f64(),
            (leader.resident_bytes()?.saturating_sub(memory)) >> 20
        );
        during.push(rate);
        caught_up.push(took);
        if round + 1 == rounds {
            idle_result = check_idle_watches(&channels[0], others.idle).await;
        }
    }
    writers.end().await;
    let ratio = median(during) / median(alone);
    let text = format!(
        "with {STALLED} stalled watch streams, {} idle watches and one watch {behind} revisions behind, \
         writers reach {ratio:.2} of their rate alone",
        IDLE_STREAMS * IDLE_WATCHES
    );
    let is_fast_enough = verdict(!is_checked || ratio >= RATIO_LEAST, &text);
    let text = idle_result
        .as_ref()
        .err()
        .map_or("each idle watch received exactly the event of its own key", String::as_str);
    let idle_is_correct = verdict(idle_result.is_ok(), text);
    Ok(is_fast_enough && idle_is_correct)
}

async fn leader<'a>(cluster: &'a Cluster, channels: &[Channel]) -> Result<&'a Member, Box<dyn Error>> {
    for (member, channel) in cluster.members.iter().zip(channels) {
        let status = MaintenanceClient::new(channel.clone()).status(StatusRequest {}).await?.into_inner();
        if status.header.is_some_and(|header| header.member_id == status.leader) {
            return Ok(member);
        }
    }
    Err("no leader".into())
}

/// Opens stalled and idle watches on one member, then one that is `behind` revisions behind. Returns the time
/// until that one has caught up.
async fn catch_up(
    member: &Member,
    newest: i64,
    behind: i64,
) -> Result<(Duration, OtherWatches), Box<dyn Error>> {
    let mut stalled = Vec::new();
    for number in 0..STALLED {
        let endpoint = member
            .endpoint()?
            .initial_stream_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES);
        // Half of the stalled watches start now, the others with the whole backlog.
        let start = if number % 2 == 0 { 0 } else { newest - behind + 1 };
        stalled.push(Stream::open(&endpoint.connect().await?, everything(start)).await?);
    }
    let channel = member.endpoint()?.connect().await?;
    let idle = futures::future::try_join_all((0..IDLE_STREAMS).map(|stream| idle(&channel, stream))).await?;
    let begun = Instant::now();
    let mut sequence = Sequence { next: newest - behind + 1 };
    let mut stream = Stream::open(&channel, everything(sequence.next)).await?;
    while sequence.next <= newest {
        sequence.take(&stream.next().await?)?;
    }
    Ok((begun.elapsed(), OtherWatches { _stalled: stalled, idle }))
}

fn idle_key(stream: usize, watch: usize) -> String {
    format!("idle/{stream}/{watch}")
}

/// Opens a stream of watches on keys that are never written.
async fn idle(channel: &Channel, number: usize) -> Result<Stream, Box<dyn Error>> {
    let mut stream = Stream::open(channel, key(idle_key(number, 0))).await?;
    (1..IDLE_WATCHES).for_each(|watch| stream.create(key(idle_key(number, watch))));
    for watch in 0..IDLE_WATCHES {
        let response = stream.next().await?;
        if !response.created || response.canceled || response.watch_id != i64::try_from(watch)? {
            return Err(format!("unexpected response to watch {watch} of a new stream: {response:?}").into());
        }
    }
    Ok(stream)
}

async fn check_idle_watches(channel: &Channel, streams: Vec<Stream>) -> Result<(), String> {
    let checks = streams.into_iter().enumerate().map(|(number, mut stream)| async move {
        for watch in 0..IDLE_WATCHES {
            let put = PutRequest { key: idle_key(number, watch).into(), ..PutRequest::default() };
            KvClient::new(channel.clone()).put(put).await.map_err(|status| status.to_string())?;
            let response = stream.next().await.map_err(|status| status.to_string())?;
            let keys: Vec<_> = response
                .events
                .iter()
                .filter_map(|event| event.kv.as_ref())
                .map(|kv| kv.key.clone())
                .collect();
            if response.watch_id != watch as i64 || keys != [idle_key(number, watch)] {
                return Err(format!("watch {watch} of stream {number}: {response:?}"));
            }
        }
        Ok(())
    });
    futures::future::try_join_all(checks).await.map(drop)
}
