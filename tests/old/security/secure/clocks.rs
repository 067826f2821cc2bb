//! Logins at members whose clocks differ.

use super::{Claim, LIMIT, NO_SYNC, Outcome, require};
use crate::harness::{
    client::Client,
    process::{Cluster, Server, Site},
    programs::compile,
};
use quorate_web::proto::etcdserverpb::{AuthenticateRequest, RangeRequest, auth_client::AuthClient};
use std::error::Error;

pub const CLAIMS: &[Claim] =
    &[("a login is valid at members whose clocks differ by an hour", different_clocks)];

/// Moves the wall clock of a process by `CLOCK_AHEAD` seconds. It has no effect on etcd, which reads the
/// clock without the C library.
const CLOCK: &str = r#"
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *now) {
    long failed = syscall(SYS_clock_gettime, clock, now);
    if (!failed && clock == CLOCK_REALTIME) now->tv_sec += atol(getenv("CLOCK_AHEAD"));
    return failed;
}
"#;

/// Logs in at each member, and reads with each token at each member.
fn different_clocks(server: Server) -> Outcome {
    let folder = tempfile::tempdir()?;
    let library = folder.path().join("clock.so");
    compile(CLOCK, &["-shared", "-fPIC"], &library)?;
    let mut cluster = Cluster::prepare(server, Site::on_loopback(3)?, &[NO_SYNC])?;
    for (member, ahead_s) in cluster.members.iter_mut().zip([-3_600, 0, 3_600]) {
        let library = library.display().to_string();
        member.environment =
            vec![("LD_PRELOAD".into(), library), ("CLOCK_AHEAD".into(), i32::to_string(&ahead_s))];
        member.start()?;
    }
    cluster.members.iter().try_for_each(|member| member.wait_ready())?;
    for command in
        [&["user", "add", "root:r"][..], &["user", "grant-role", "root", "root"], &["auth", "enable"]]
    {
        cluster.members[0].etcdctl(command)?;
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let clients = cluster.members.iter().map(|member| Client::new(&member.client, LIMIT));
        let clients = clients.collect::<Result<Vec<_>, Box<dyn Error>>>()?;
        for (issuer, client) in clients.iter().enumerate() {
            let login = AuthenticateRequest { name: "root".into(), password: "r".into() };
            let token = AuthClient::new(client.channel()).authenticate(login).await?.into_inner().token;
            for (reader, client) in clients.iter().enumerate() {
                let mut request = tonic::Request::new(RangeRequest { key: "k".into(), ..Default::default() });
                request.metadata_mut().insert("token", token.parse()?);
                let read = client.kv().range(request).await;
                require(read.is_ok(), || {
                    format!("member {reader} rejects a token of member {issuer}: {:?}", read.err())
                })?;
            }
        }
        Ok(())
    })
}
