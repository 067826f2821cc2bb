//! Quorate continues the v2 keys and v2 users of etcd 3.4.

use super::{
    draw::{self, Request},
    wire::{JSON, index, raw, send, send_raw},
};
use harness::{prelude::*, shadow};

/// The login `root:r`.
const ROOT: (&str, &str) = ("Authorization", "Basic cm9vdDpy");

/// The three members rebuild the tree from snapshots at different entries. A shadow follows one of them.
#[tokio::test]
async fn keys_and_users_of_the_v2_api_are_imported() -> Result<()> {
    let mut cluster = Cluster::prepare(Server::EtcdV2, 3, &["--enable-v2=true"])?;
    for (member, count) in cluster.members.iter_mut().zip(["100000", "7", "150"]) {
        member.set("--snapshot-count", count);
    }
    cluster.start_all().await?;
    let shadow = shadow::start(&cluster.members[2], &[]).await?;
    send(&cluster, &Request::new("PUT", "/expired", &[("ttl", "1")]), 0)?;
    send(&cluster, &Request::new("PUT", "/expiring", &[("ttl", "3600")]), 0)?;
    for number in 0..sized(10, 200) {
        let start = index(&cluster)?;
        for request in
            draw::program(harness::seed(), number).iter().filter(|request| request.waits_from.is_none())
        {
            send(&cluster, request, start)?;
        }
    }
    let expired = Request::new("GET", "/expired", &[]);
    eventually("a key has expired", async || Ok(send(&cluster, &expired, 0)?.starts_with("404"))).await?;
    for (request, body) in [
        ("PUT /v2/auth/users/root", r#"{"user":"root","password":"r"}"#),
        ("PUT /v2/auth/enable", ""),
        ("PUT /v2/auth/roles/guest", r#"{"role":"guest","revoke":{"kv":{"write":["/*"]}}}"#),
    ] {
        let response = send_raw(&cluster, &raw(request, &[ROOT, ("Content-Type", JSON)], body.as_bytes()))?;
        assert!(response.starts_with("20"), "{request}: {response}");
    }
    let read = |client: &Client| {
        let requests = [
            "GET /v2/keys?recursive=true&sorted=true&quorum=true",
            "GET /v2/auth/users",
            "GET /v2/auth/roles",
        ];
        let responses = requests.iter().map(|request| send_raw(client, &raw(request, &[ROOT], b"")));
        responses
            .chain([send_raw(client, &raw("PUT /v2/keys/stranger", &[], b""))])
            .collect::<Result<Vec<_>>>()
    };
    let expected = read(&cluster)?;
    assert!(expected[..3].iter().all(|response| response.starts_with("200")), "{expected:?}");
    assert_contains(&expected[0], &["/expiring"]);
    assert!(expected[3].starts_with("401"), "{expected:?}");
    shadow::wait_equal(&shadow, cluster.set("v3", "1").await?).await?;
    cluster.kill_all()?;
    for member in &mut cluster.members {
        member.binary = programs::quorate()?;
    }
    cluster.start_all().await?;
    for member in &cluster.members {
        assert_eq!(read(&member.client)?, expected, "{}", member.name);
    }
    Ok(())
}
