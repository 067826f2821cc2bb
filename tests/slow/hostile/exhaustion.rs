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
/// Number of connections of the greedy client.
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
    let fixture = Fixture::start(1, &[SMALL_MEMORY]).await?;
    let channels = connect(&fixture, GREEDY, CONNECTIONS).await?;
    let served = Cell::new(0);
    let delays = || fixture.metric(r#"quorate_requests_delayed_total{limit="request-memory"}"#);
    let flood = load::run(CONNECTIONS * REQUESTS, load::Until::Elapsed(PATIENCE), async |client, _| {
        let mut kv = KvClient::new(channels[client / REQUESTS].clone());
        let response = match PUT_BYTES.get(client % REQUESTS / 4) {
            Some(&bytes) => {
                let put = message::put(&format!("greed {bytes}"), "");
                kv.put(PutRequest { value: load::value(0, bytes), ..put }).await.map(drop)
            }
            None => kv.range(message::range("greed", "greee")).await.map(drop),
        };
        response?;
        served.set(served.get() + 1);
        Ok(())
    });
    let small_puts = async {
        // Each put follows a new delay, so the member is at its limit during all of them.
        for _ in 0..sized(10, 50) {
            let before = delays()?;
            eventually("the flood fills a limit", async || Ok(delays()? > before)).await?;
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
    // With a larger quota, the memory of this member would be the limit.
    let fixture = Fixture::start(1, &[SMALL_MEMORY, "--quota-backend-bytes=10485760"]).await?;
    let (keys, member) = (format!("http://{}/v2/keys", fixture.address), &fixture.members[0]);
    let (before, path) = (member.resident_bytes()?, format!("/{:063}", 0).repeat(PATH_PARTS));
    let mut accepted = 0;
    let mut rejection = loop {
        let response = fixture.agent.put(format!("{keys}/{accepted}{path}?value=x")).send_empty()?;
        if !response.status().is_success() {
            break response;
        }
        accepted += 1;
        assert!(accepted < 7, "the quota was never reached");
    };
    assert!(accepted > 3, "only {accepted} keys fit into the quota");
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

#[tokio::test]
async fn a_connection_that_uses_all_its_streams_is_reported() -> Result<()> {
    let fixture = Fixture::start(1, &["--max-concurrent-streams=3"]).await?;
    let _watches = try_join_all((0..3).map(|_| fixture.watch(message::watch("a", "")))).await?;
    fixture.members[0].wait_logged(&["a connection uses all its streams"]).await?;
    assert!(fixture.metric(r#"quorate_requests_delayed_total{limit="--max-concurrent-streams"}"#)? > 0.0);
    Ok(())
}

#[tokio::test]
async fn quiet_watches_outlast_idle_connections() -> Result<()> {
    let mut fixture = Fixture::prepare(1, &[])?;
    fixture.member().wrapper = harness::fixture::after_shell("ulimit -n 512");
    fixture.start_all().await?;
    let (mut watcher, _) = fixture.reconnected().watch(message::watch("a", "")).await?;
    let json = fixture.open("/v3/watch", r#"{"create_request":{"key":"YQ=="}}"#)?;
    let _idle = try_join_all((0..600).map(|_| tokio::net::TcpStream::connect(&fixture.address))).await?;
    fixture.members[0].wait_logged(&["too many client connections"]).await?;
    fixture.reconnected().set("a", "1").await?;
    watcher.events(1).await?;
    let event =
        std::io::BufRead::lines(std::io::BufReader::new(json)).nth(1).context("the watch has ended")??;
    assert_contains(&event, &["events"]);
    Ok(())
}

#[tokio::test]
async fn flow_control_holds_large_puts_of_one_connection_back() -> Result<()> {
    let fixture = Fixture::start(1, &[SMALL_MEMORY]).await?;
    let put = |number| PutRequest { value: load::value(number, 300_000), ..message::put("large", "") };
    try_join_all((0..150).map(|number| fixture.put(put(number)))).await?;
    fixture.check_unharmed(&[0]).await
}
