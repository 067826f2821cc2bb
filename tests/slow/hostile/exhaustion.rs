//! Clients that try to use all resources of a member.

use futures::future::try_join_all;
use harness::{
    fixture::{Fixture, SMALL_MEMORY},
    prelude::*,
};
use quorate_web::proto::etcdserverpb::{
    alarm_request::AlarmAction, kv_client::KvClient, watch_client::WatchClient,
};
use std::{
    cell::Cell,
    net::{IpAddr, Ipv4Addr},
};
use tonic::transport::{Channel, Endpoint};

/// Source addresses of the greedy client and of another client.
const GREEDY: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
const MODEST: Ipv4Addr = Ipv4Addr::LOCALHOST;
/// Number of connections of the greedy client; each may use up to a quarter of the limits.
const CONNECTIONS: usize = 16;
const TOO_MANY: &str = "etcdserver: too many requests";

async fn connect(fixture: &Fixture, from: Ipv4Addr, count: usize) -> Result<Vec<Channel>> {
    let endpoint = Endpoint::from_shared(format!("http://{}", fixture.address))?;
    let endpoint = endpoint.local_address(Some(IpAddr::V4(from))).timeout(PATIENCE);
    Ok(try_join_all((0..count).map(|_| endpoint.connect())).await?)
}

#[tokio::test]
async fn a_client_that_floods_a_member_does_not_block_small_puts_of_others() -> Result<()> {
    /// Sizes of the parallel puts on every connection. Small puts fill the room that large ones leave.
    const PUT_BYTES: [usize; 3] = [512 << 10, 64 << 10, 1 << 10];
    /// Four puts of each size, and one read of all of them.
    const REQUESTS: usize = 4 * PUT_BYTES.len() + 1;
    /// Pause after a rejected request.
    const PAUSE: Duration = Duration::from_millis(2);
    let fixture = Fixture::start(1, &[SMALL_MEMORY]).await?;
    let channels = connect(&fixture, GREEDY, CONNECTIONS).await?;
    let (served, rejected) = (Cell::new(0), Cell::new(0));
    let flood = load::run(CONNECTIONS * REQUESTS, load::Until::Elapsed(PATIENCE), async |client, _| {
        let mut kv = KvClient::new(channels[client / REQUESTS].clone());
        let response = match PUT_BYTES.get(client % REQUESTS / 4) {
            Some(&bytes) => {
                let put = message::put(&format!("greed {bytes}"), "");
                kv.put(PutRequest { value: load::value(0, bytes), ..put }).await.map(drop)
            }
            None => kv.range(message::range("greed", "greee")).await.map(drop),
        };
        match response {
            Ok(()) => served.set(served.get() + 1),
            Err(status) => {
                rejected.set(rejected.get() + usize::from(status.message() == TOO_MANY));
                tokio::time::sleep(PAUSE).await;
            }
        }
        Ok(())
    });
    let small_puts = async {
        // Each put follows a new rejection, so the member is at its limit during all of them.
        for _ in 0..sized(10, 50) {
            let before = rejected.get();
            eventually("the flood fills a limit", async || Ok(rejected.get() > before)).await?;
            fixture.set("small", "1").await?;
        }
        eventually("a request of the flood is served", async || Ok(served.get() > 0)).await
    };
    tokio::select! {
        result = small_puts => result?,
        result = flood => bail!("the flood ended before the small puts: {:?}", result.map(drop)),
    }
    fixture.check_unharmed(&[0]).await
}

#[tokio::test]
async fn v2_keys_with_long_paths_count_towards_the_quota() -> Result<()> {
    /// Each key creates a node for every directory of its path, and every node stores its full path: 2 MiB
    /// for each key.
    const PATH_PARTS: usize = 250;
    const MEMORY_BYTES: u64 = 256 << 20;
    let fixture = Fixture::start(1, &[SMALL_MEMORY, "--quota-backend-bytes=33554432"]).await?;
    let (keys, member) = (format!("http://{}/v2/keys", fixture.address), &fixture.members[0]);
    let (before, path) = (member.resident_bytes()?, format!("/{:063}", 0).repeat(PATH_PARTS));
    let mut accepted = 0;
    let mut rejection = loop {
        let response = fixture.agent.put(format!("{keys}/{accepted}{path}?value=x")).send_empty()?;
        if !response.status().is_success() {
            break response;
        }
        accepted += 1;
        assert!(accepted < 100, "the quota was never reached");
    };
    assert!(accepted > 10, "only {accepted} keys fit into the quota");
    assert_contains(&rejection.body_mut().read_to_string()?, &["database space exceeded"]);
    // The listing is larger than the budget for responses.
    assert_contains(&fixture.get_page("/v2/keys?recursive=true")?.1, &[r#""errorCode":300"#]);
    let grown = member.resident_bytes()?.saturating_sub(before);
    assert!(grown < MEMORY_BYTES, "{accepted} keys take {grown} bytes of memory");
    for number in 0..accepted {
        assert_eq!(fixture.agent.delete(format!("{keys}/{number}?recursive=true")).call()?.status(), 200);
    }
    let alarms = fixture.maintenance().alarm(AlarmRequest::default()).await?.into_inner().alarms;
    for AlarmMember { member_id, alarm } in alarms {
        let disarm = AlarmRequest { action: AlarmAction::Deactivate.into(), member_id, alarm };
        fixture.maintenance().alarm(disarm).await?;
    }
    fixture.check_unharmed(&[0]).await
}

#[tokio::test]
async fn idle_grpc_streams_of_one_client_do_not_block_others() -> Result<()> {
    /// On all connections together, more streams than the smallest memory budget allows. On one connection,
    /// far more than the first few streams, which no limit counts.
    const STREAMS_EACH: usize = 125;
    let fixture = Fixture::start(1, &[SMALL_MEMORY]).await?;
    let open = async |from, connections| {
        let mut streams = Vec::new();
        for channel in connect(&fixture, from, connections).await? {
            let mut client = WatchClient::new(channel);
            for _ in 0..STREAMS_EACH {
                streams.push(client.watch(futures::stream::pending::<WatchRequest>()).await);
            }
        }
        anyhow::Ok(streams)
    };
    let greedy = open(GREEDY, CONNECTIONS).await?;
    let rejection =
        greedy.iter().find_map(|stream| stream.as_ref().err()).context("no stream was rejected")?;
    assert_eq!(rejection.message(), TOO_MANY);
    for stream in open(MODEST, 1).await? {
        stream?;
    }
    fixture.check_unharmed(&[0]).await
}
