//! Opens the maximum number of watches on one stream and a few more; checks memory, the errors of the
//! rejected ones, and that no event is lost.

use super::verdict;
use crate::harness::{
    process::{Cluster, Member, Server},
    stream::{Stream, key},
};
use quorate_web::proto::etcdserverpb::{PutRequest, RequestOp, TxnRequest, kv_client::KvClient, request_op};
use std::{error::Error, time::Duration};
use tonic::{Status, transport::Channel};

/// Maximum number of watches on a stream (docs/reference/limits.md).
const WATCHES_MAX: usize = 100_000;
/// Number of watches created above the maximum.
const TOO_MANY: usize = 10;
/// Number of puts in one transaction.
const TXN_OPS: usize = 100;
/// Number of streams with one watch each, to measure the memory of a stream.
const STREAMS: usize = 1_000;
/// The allocator returns freed memory to the system within a second.
const DECAY_POLLS: usize = 15;
const DECAY_POLL: Duration = Duration::from_millis(100);
/// Maximum memory of an idle watch in bytes.
const WATCH_BYTES_MAX: u64 = 1_024;

pub async fn run(server: Server, is_checked: bool) -> Result<bool, Box<dyn Error>> {
    let cluster = Cluster::start(server, 1, &[])?;
    let member = &cluster.members[0];
    let channel = member.endpoint()?.connect().await?;
    // Opens and closes a few watches first, so that one-time allocations are not measured.
    drop(open(&channel, TXN_OPS).await?);
    let (bytes, (mut stream, created)) =
        memory_growth(member, WATCHES_MAX, open(&channel, WATCHES_MAX)).await?;
    let small = verdict(
        !is_checked || bytes <= WATCH_BYTES_MAX,
        &format!("{created} idle watches on one stream need {bytes} bytes each"),
    );
    let rejected = match server {
        Server::Quorate => check_rejections(&mut stream).await?,
        // etcd has no limit.
        Server::Etcd | Server::EtcdV2 => true,
    };
    let received = count_single_events(&channel, &mut stream).await?;
    let whole = verdict(
        received == WATCHES_MAX,
        &format!("{received} of {WATCHES_MAX} watches on one stream received exactly the event of their key"),
    );
    drop(stream);
    let streams = futures::future::try_join_all((0..STREAMS).map(|_| open(&channel, 1)));
    let (bytes, _streams) = memory_growth(member, STREAMS, streams).await?;
    println!("{STREAMS} streams with one watch need {bytes} bytes each");
    Ok(small && rejected && whole)
}

/// Growth of a member's memory during some work, divided by `number`.
async fn memory_growth<T>(
    member: &Member,
    number: usize,
    work: impl Future<Output = Result<T, Status>>,
) -> Result<(u64, T), Box<dyn Error>> {
    let before = memory(member).await?;
    let done = work.await?;
    Ok((memory(member).await?.saturating_sub(before) / number as u64, done))
}

/// The memory of a member in bytes, after its allocator has returned freed memory.
async fn memory(member: &Member) -> Result<u64, Box<dyn Error>> {
    let mut least = u64::MAX;
    for _ in 0..DECAY_POLLS {
        least = least.min(member.resident_bytes()?);
        tokio::time::sleep(DECAY_POLL).await;
    }
    Ok(least)
}

fn name(watch: usize) -> String {
    format!("many/{watch:08}")
}

/// Opens a stream with watches on one key each; also returns the number of successful ones.
async fn open(channel: &Channel, watches: usize) -> Result<(Stream, usize), Status> {
    let mut stream = Stream::open(channel, key(name(0))).await?;
    (1..watches).for_each(|watch| stream.create(key(name(watch))));
    let mut created = 0;
    for _ in 0..watches {
        let response = stream.next().await?;
        created += usize::from(response.created && !response.canceled);
    }
    Ok((stream, created))
}

/// Watches above the maximum must be rejected with an error that contains the limit.
async fn check_rejections(stream: &mut Stream) -> Result<bool, Status> {
    (0..TOO_MANY).for_each(|_| stream.create(key(name(0))));
    let mut clear = 0;
    let mut last = String::new();
    for _ in 0..TOO_MANY {
        let response = stream.next().await?;
        let names_limit = response.cancel_reason.contains(&WATCHES_MAX.to_string());
        clear += usize::from(response.created && response.canceled && response.watch_id == -1 && names_limit);
        last = response.cancel_reason;
    }
    Ok(verdict(
        clear == TOO_MANY,
        &format!(
            "{clear} of {TOO_MANY} watches above the limit of {WATCHES_MAX} on one stream were rejected: \
             {last:?}"
        ),
    ))
}

/// Writes every key once; returns the number of watches that received exactly the event of their own key.
async fn count_single_events(channel: &Channel, stream: &mut Stream) -> Result<usize, Status> {
    let write = async {
        for first in (0..WATCHES_MAX).step_by(TXN_OPS) {
            let put = |watch| PutRequest { key: name(watch).into(), ..PutRequest::default() };
            let success = (first..first + TXN_OPS)
                .map(|watch| RequestOp { request: Some(request_op::Request::RequestPut(put(watch))) });
            let txn = TxnRequest { success: success.collect(), ..TxnRequest::default() };
            KvClient::new(channel.clone()).txn(txn).await?;
        }
        Ok::<_, Status>(())
    };
    let read = async {
        let mut received = vec![0_usize; WATCHES_MAX];
        for _ in 0..WATCHES_MAX {
            let response = stream.next().await?;
            let watch = usize::try_from(response.watch_id).unwrap_or(usize::MAX);
            let own = response.events.len() == 1
                && response.events[0].kv.as_ref().is_some_and(|kv| kv.key == name(watch));
            if let Some(received) = received.get_mut(watch).filter(|_| own) {
                *received += 1;
            }
        }
        Ok::<_, Status>(received.into_iter().filter(|times| *times == 1).count())
    };
    Ok(futures::future::try_join(write, read).await?.1)
}
