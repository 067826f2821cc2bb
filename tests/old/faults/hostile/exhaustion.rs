//! Clients that try to use all resources of a member.

use super::{Claim, Fixture, Outcome, REQUEST_LIMIT, require};
use quorate_web::proto::etcdserverpb::{
    AlarmRequest, PutRequest, RangeRequest, WatchRequest, alarm_request::AlarmAction, kv_client::KvClient,
    maintenance_client::MaintenanceClient, watch_client::WatchClient,
};
use std::{
    net::{IpAddr, Ipv4Addr},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tonic::transport::Endpoint;

pub const CLAIMS: &[Claim] = &[
    ("a client that floods a member does not block small puts of others", flood),
    ("v2 keys with long paths count towards the quota", long_paths),
    ("idle gRPC streams of one client do not block others", silent_streams),
];

/// Source address of the greedy client, distinct from that of other clients.
const GREEDY: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));
/// Number of connections; each may use up to a quarter of the limits.
const CONNECTIONS: usize = 16;
/// Number of parallel puts of each size on every connection. Small puts fill the room that large ones leave.
const PUTS: usize = 4;
const PUT_BYTES: [usize; 3] = [512 << 10, 64 << 10, 1 << 10];
/// Pause after a rejected request.
const PAUSE: Duration = Duration::from_millis(2);
/// Number of puts of the other client.
const SMALL_PUTS: usize = 50;

fn flood() -> Outcome {
    // The smallest possible memory budget, so that a flood of a few seconds fills it.
    let mut fixture = Fixture::new(1, &["--memory-budget-bytes=67108864"])?;
    let address = format!("http://{}", fixture.member().client);
    let endpoint = Endpoint::from_shared(address)?.local_address(Some(GREEDY)).timeout(REQUEST_LIMIT);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let [served, rejected] = [(); 2].map(|()| Arc::new(AtomicU64::new(0)));
    for _ in 0..CONNECTIONS {
        let client =
            KvClient::new(runtime.block_on(endpoint.connect())?).max_decoding_message_size(usize::MAX);
        let count = |is_served: bool, (served, rejected): &(Arc<AtomicU64>, Arc<AtomicU64>)| {
            if is_served { served } else { rejected }.fetch_add(1, Ordering::Relaxed);
        };
        let counts = (Arc::clone(&served), Arc::clone(&rejected));
        for bytes in PUT_BYTES.into_iter().flat_map(|bytes| [bytes; PUTS]) {
            let (mut client, counts) = (client.clone(), counts.clone());
            let put = PutRequest {
                key: format!("greed {bytes}").into(),
                value: vec![0; bytes].into(),
                ..PutRequest::default()
            };
            runtime.spawn(async move {
                loop {
                    let is_served = client.put(put.clone()).await.is_ok();
                    count(is_served, &counts);
                    if !is_served {
                        tokio::time::sleep(PAUSE).await;
                    }
                }
            });
        }
        let mut client = client.clone();
        runtime.spawn(async move {
            loop {
                let range = RangeRequest {
                    key: "greed".into(),
                    range_end: "greee".into(),
                    ..RangeRequest::default()
                };
                count(client.range(range).await.is_ok(), &counts);
            }
        });
    }
    for _ in 0..SMALL_PUTS {
        fixture.put_many(0, 1, 100)?;
    }
    let [served, rejected] = [&served, &rejected].map(|count| count.load(Ordering::Relaxed));
    require(served > 0 && rejected > 0, || {
        format!("the flood was too weak: {served} requests served, {rejected} rejected")
    })?;
    drop(runtime);
    fixture.check_unharmed(&[0])
}

fn long_paths() -> Outcome {
    const QUOTA_BYTES: u64 = 32 << 20;
    /// Each key creates a node for every directory of its path, and every node stores its full path: 2 MiB
    /// for each key.
    const PATH_PARTS: usize = 250;
    const MEMORY_BYTES: u64 = 256 << 20;
    let mut fixture = Fixture::new(
        1,
        &["--memory-budget-bytes=67108864", &format!("--quota-backend-bytes={QUOTA_BYTES}")],
    )?;
    let keys = format!("http://{}/v2/keys", fixture.member().client);
    let before = fixture.member().resident_bytes()?;
    let path = format!("/{:063}", 0).repeat(PATH_PARTS);
    let put = |number: usize| ureq::put(format!("{keys}/{number}{path}?value=x")).send_empty();
    let rejected = (0..100).position(|number| put(number).is_err()).ok_or("the quota was never reached")?;
    require(rejected > 10, || format!("only {rejected} keys fit into the quota"))?;
    let listed = ureq::get(format!("{keys}?recursive=true")).call();
    require(listed.is_err(), || "a listing larger than the response budget was served".into())?;
    let grown = fixture.member().resident_bytes()?.saturating_sub(before);
    require(grown < MEMORY_BYTES, || format!("{rejected} keys take {grown} bytes of memory"))?;
    for number in 0..rejected {
        ureq::delete(format!("{keys}/{number}?recursive=true")).call()?;
    }
    let endpoint = fixture.member().endpoint()?;
    fixture.runtime.block_on(async {
        let mut maintenance = MaintenanceClient::new(endpoint.connect().await?);
        for alarm in maintenance.alarm(AlarmRequest::default()).await?.into_inner().alarms {
            let disarm = AlarmRequest {
                action: AlarmAction::Deactivate.into(),
                member_id: alarm.member_id,
                alarm: alarm.alarm,
            };
            maintenance.alarm(disarm).await?;
        }
        Ok::<_, Box<dyn std::error::Error>>(())
    })?;
    fixture.check_unharmed(&[0])
}

fn silent_streams() -> Outcome {
    /// More streams than the smallest memory budget allows.
    const STREAMS: usize = 2_000;
    let mut fixture = Fixture::new(1, &["--memory-budget-bytes=67108864"])?;
    let endpoint = fixture.member().endpoint()?.local_address(Some(GREEDY));
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
    let rejected = runtime.block_on(async {
        let (mut open, mut rejected) = (Vec::new(), 0);
        for number in 0..STREAMS {
            if number % (STREAMS / CONNECTIONS) == 0 {
                open.push((WatchClient::new(endpoint.connect().await?), Vec::new()));
            }
            let (client, streams) = open.last_mut().ok_or("no connection")?;
            match client.watch(futures::stream::pending::<WatchRequest>()).await {
                Ok(stream) => streams.push(stream),
                Err(_) => rejected += 1,
            }
        }
        Ok::<_, Box<dyn std::error::Error>>((rejected, open))
    })?;
    require(rejected.0 > 0, || "all streams were accepted".into())?;
    // The other client uses its own connection and address.
    fixture.check_unharmed(&[0])?;
    drop(rejected);
    Ok(())
}
