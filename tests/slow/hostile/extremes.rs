//! Requests with strings and numbers of extreme sizes, through real members and their state stores.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use harness::{fixture::Fixture, prelude::*, random::Random, users::FAST_LOGINS};

/// Each line is a path below `/v3/` and a body. `$T` stands for a text, `$B` for bytes and `$N` for a number.
const REQUESTS: &str = r#"auth/role/add {"name":"$T"}
auth/user/add {"name":"$T","hashedPassword":"$B"}
auth/user/grant {"user":"$T","role":"$T"}
auth/user/changepw {"name":"$T","hashedPassword":"$B"}
auth/role/grant {"name":"$T","perm":{"permType":2,"key":"$B"}}
auth/role/grant {"name":"z","perm":{"permType":$N,"key":"$B","range_end":"AA=="}}
auth/role/revoke {"role":"$T","key":"$B"}
auth/authenticate {"name":"$T","password":"$T"}
lease/grant {"ID":$N,"TTL":$N}
lease/grant {"ID":$N,"TTL":9000000000}
kv/put {"key":"$B"}
kv/put {"key":"$B","value":"$B","lease":$N,"prev_kv":true}
kv/put {"key":"$B","ignore_value":true}
kv/range {"key":"$B","range_end":"AA==","limit":$N,"revision":$N,"sort_target":4,"min_mod_revision":$N}
kv/txn {"compare":[{"key":"$B","version":$N}],"failure":[{"request_put":{"key":"$B","prev_kv":true}}]}
kv/txn {"success":[{"request_txn":{"success":[{"request_range":{"key":"$B","limit":$N,"revision":$N}}]}}]}
kv/deleterange {"key":"$B","range_end":"$B","prev_kv":true}
kv/compaction {"revision":$N}
lease/timetolive {"ID":$N,"keys":true}
lease/revoke {"ID":$N}
election/proclaim {"leader":{"name":"$B","key":"$B","rev":$N,"lease":$N},"value":"$B"}
lock/unlock {"key":"$B"}
maintenance/hashkv {"revision":$N}
maintenance/alarm {"action":2,"memberID":$N,"alarm":$N}
maintenance/downgrade {"version":"$T"}
cluster/member/update {"ID":"$M","peerURLs":["$U","http://$T:1"]}"#;
const LENGTHS: [usize; 10] = [1, 255, 256, 32_768, 32_769, 65_535, 70_000, 700_000, 1_500_000, 5_000];
const NUMBERS: [i64; 9] = [i64::MIN, -2, -1, 0, 1, 1 << 31, 1 << 32, 9_000_000_000, i64::MAX];

#[tokio::test]
async fn no_accepted_input_ends_a_member() -> Result<()> {
    let mut fixture = Fixture::start(2, &[FAST_LOGINS]).await?;
    let (mut random, mut accepted, first) = (Random::new(harness::seed(), 0), 0, &fixture.members[0]);
    let requests = REQUESTS.replace("$M", &first.id().await?.to_string()).replace("$U", &first.peer_url());
    for length in LENGTHS.repeat(sized(1, 10)) {
        for (path, template) in requests.lines().filter_map(|line| line.split_once(' ')) {
            let (mut parts, mut own_length) = (template.split('$'), Some(length));
            let mut body = parts.next().unwrap_or_default().to_owned();
            for (kind, rest) in parts.map(|part| part.split_at(1)) {
                let mut text = || "z".repeat(own_length.take().unwrap_or_else(|| random.of(&LENGTHS)));
                body += &match kind {
                    "T" => text(),
                    "B" => STANDARD.encode(text()),
                    _ => random.of(&NUMBERS).to_string(),
                };
                body += rest;
            }
            let (status, _) =
                fixture.post(&format!("/v3/{path}"), &body).with_context(|| format!("{path}, {length}"))?;
            accepted += usize::from(status == 200);
        }
        let (name, ttl) = ("z".repeat(length.min(40_000)), random.of(&NUMBERS));
        let role = format!(r#"{{"role":"{name}"}}"#);
        for path in [format!("keys/{name}?ttl={ttl}"), format!("auth/roles/{name}")] {
            fixture.agent.put(format!("http://{}/v2/{path}", fixture.address)).send(&role)?;
        }
    }
    assert!(accepted > 80, "only {accepted} requests were accepted");
    let mut snapshot = fixture.maintenance().snapshot(SnapshotRequest {}).await?.into_inner();
    while snapshot.message().await?.is_some() {}
    fixture.kill_all()?;
    fixture.start_all().await?;
    fixture.check_unharmed(&[0, 1]).await
}
