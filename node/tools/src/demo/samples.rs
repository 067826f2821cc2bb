//! Sample data of a small shop, for each page of the console. The guides run against the demo, so these names
//! must differ from theirs.

use super::{
    cluster::Cluster,
    member::{Member, REQUEST_LIMIT},
};
use crate::client::requests::{below, put, when};
use anyhow::{Result, ensure};
use futures::{StreamExt as _, stream};
use quorate_web::proto::{
    authpb::{Permission, UserAddOptions, permission::Type},
    etcdserverpb::{
        AuthRoleAddRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest, AuthUserGrantRoleRequest,
        LeaseGrantRequest, WatchCreateRequest, WatchRequest, auth_client::AuthClient, kv_client::KvClient,
        lease_client::LeaseClient, request_op::Request as Op, watch_client::WatchClient,
        watch_request::RequestUnion,
    },
};
use serde_json::json;
use std::{convert::Infallible, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::{sleep, timeout},
};
use tonic::{Code, Status};

/// A new worker appears at this interval. Its keys expire with its lease, so their number is bounded.
const WORKER_INTERVAL_S: u8 = 10;
const WORKERS: u8 = 4;

const SETTINGS: [(&str, &str); 5] = [
    ("shop/config/database.yaml", "host: db.example.com\nport: 5432\npool:\n  min: 2\n  max: 20\n"),
    ("shop/config/greeting", "Welcome! Edit this key, then compare its revisions."),
    ("shop/features/dark-mode", "on"),
    ("shop/features/gift-cards", "off"),
    ("shop/features/search", r#"{"enabled":true,"languages":["de","en","ja"]}"#),
];
const PRODUCTS: [&str; 6] =
    ["coffee/espresso", "coffee/filter", "tea/assam", "tea/sencha", "tools/grinder", "tools/kettle"];

/// Can be repeated after a failure.
pub async fn create(member: &Member) -> Result<()> {
    let mut keys: Vec<Op> = SETTINGS.into_iter().map(|(key, value)| put(key, value, 0)).collect();
    for (at, name) in PRODUCTS.into_iter().enumerate() {
        let product = json!({ "name": name, "cents": 450 + 325 * at, "stock": 90 - 13 * at });
        keys.push(put(&format!("shop/products/{name}"), product.to_string(), 0));
    }
    keys.push(put("/registry/configmaps/shop/checkout", config_map(), 0));
    write(member, keys).await?;
    for number in 1..=WORKERS {
        add_worker(member, number.into(), number * WORKER_INTERVAL_S).await?;
    }
    add_user(member, "checkout", "shop-writer", Type::Readwrite).await?;
    add_user(member, "dashboard", "shop-reader", Type::Read).await?;
    for (key, value) in [("legacy/database", "db.example.com"), ("legacy/network/subnet", "10.1.0.0")] {
        timeout(REQUEST_LIMIT, put_v2(member, key, value)).await??;
    }
    Ok(())
}

pub async fn keep_changing(cluster: &Cluster) -> Infallible {
    let mut number = usize::from(WORKERS);
    let interval = Duration::from_secs(WORKER_INTERVAL_S.into());
    loop {
        number += 1;
        let next = sleep(interval);
        if let Some(member) = cluster.running(number).first().copied() {
            // Failures are expected while members are down, and the ledger reports them.
            let _ = add_worker(member, number, WORKERS * WORKER_INTERVAL_S).await;
            let _ = timeout(interval, watch(member)).await;
        }
        next.await;
    }
}

/// A worker waits for a lock, joins an election, registers a service, pushes a job, and changes a setting.
async fn add_worker(member: &Member, number: usize, ttl_s: u8) -> Result<(), Status> {
    let grant = LeaseGrantRequest { ttl: ttl_s.into(), id: 0 };
    let granted = member.ask(LeaseClient::new(member.channel.clone()).lease_grant(grant)).await?;
    let lease = granted.id;
    let arrival = granted.header.unwrap_or_default().revision;
    let address = format!("10.0.0.{}:8080", number % 250 + 1);
    let job = format!("00500/{arrival:020}-{lease:016x}");
    let instance = json!({ "address": address, "weight": number % 3 + 1 });
    let holder = json!({ "host": format!("worker-{number}"), "pid": 4100, "command": "count-stock" });
    let rollout = json!({ "service": "checkout", "release": number / 10 + 1, "percent": number % 10 * 10 });
    let mut keys = vec![
        put(&format!("locks/inventory/{lease:x}"), json!({ "quorateLock": holder }).to_string(), lease),
        put(&format!("elections/scheduler/{lease:x}"), format!("worker-{number}"), lease),
        put(&format!("services/checkout/{address}"), instance.to_string(), lease),
        put(&format!("queues/invoices/jobs/{job}"), format!("send invoice {number}"), lease),
        put("shop/config/rollout.json", format!("{rollout:#}"), 0),
    ];
    if number % usize::from(WORKERS) == 1 {
        keys.push(put(&format!("queues/invoices/claims/{job}"), "", lease));
    }
    write(member, keys).await
}

async fn write(member: &Member, keys: Vec<Op>) -> Result<(), Status> {
    member.ask(KvClient::new(member.channel.clone()).txn(when(Vec::new(), keys, None))).await?;
    Ok(())
}

async fn watch(member: &Member) -> Result<(), Status> {
    let keys = below("demo/");
    let create = WatchCreateRequest { key: keys.key, range_end: keys.range_end, ..Default::default() };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let requests = stream::iter([request]).chain(stream::pending());
    let mut events = member.ask(WatchClient::new(member.channel.clone()).watch(requests)).await?;
    while events.message().await?.is_some() {}
    Ok(())
}

/// The user has no password, and authentication stays disabled.
async fn add_user(member: &Member, user: &str, role: &str, access: Type) -> Result<(), Status> {
    let mut auth = AuthClient::new(member.channel.clone());
    let keys = below("shop/");
    let options = Some(UserAddOptions { no_password: true });
    let add = AuthUserAddRequest { name: user.into(), options, ..Default::default() };
    unless_it_exists(member.ask(auth.user_add(add)).await)?;
    unless_it_exists(member.ask(auth.role_add(AuthRoleAddRequest { name: role.into() })).await)?;
    let perm = Some(Permission { perm_type: access.into(), key: keys.key, range_end: keys.range_end });
    member
        .ask(auth.role_grant_permission(AuthRoleGrantPermissionRequest { name: role.into(), perm }))
        .await?;
    member
        .ask(auth.user_grant_role(AuthUserGrantRoleRequest { user: user.into(), role: role.into() }))
        .await?;
    Ok(())
}

fn unless_it_exists<T>(added: Result<T, Status>) -> Result<(), Status> {
    added.err().filter(|status| status.code() != Code::FailedPrecondition).map_or(Ok(()), Err)
}

async fn put_v2(member: &Member, key: &str, value: &str) -> Result<()> {
    let host = member.address;
    let request =
        format!("PUT /v2/keys/{key}?value={value} HTTP/1.1\r\nHost: {host}\r\nContent-Length: 0\r\n\r\n");
    let mut connection = TcpStream::connect(host).await?;
    let mut status = [0_u8; 12];
    connection.write_all(request.as_bytes()).await?;
    connection.read_exact(&mut status).await?;
    ensure!(status.starts_with(b"HTTP/1.1 2"), "the v2 API returned {}", status.escape_ascii());
    Ok(())
}

/// An object as Kubernetes stores it.
fn config_map() -> Vec<u8> {
    /// A Protobuf message with the fields 1 and 2, each shorter than 128 bytes.
    fn pair(first: &[u8], second: &[u8]) -> Vec<u8> {
        [&[0x0a, first.len() as u8][..], first, &[0x12, second.len() as u8][..], second].concat()
    }
    let name_and_namespace = b"\x0a\x08checkout\x1a\x04shop";
    let object = pair(name_and_namespace, &pair(b"currency", b"EUR"));
    [b"k8s\0".to_vec(), pair(&pair(b"v1", b"ConfigMap"), &object)].concat()
}
