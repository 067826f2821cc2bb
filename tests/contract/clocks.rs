//! Logins at members whose clocks differ.

use crate::SERVER;
use harness::{
    prelude::*,
    users::{self, FAST_LOGINS, PASSWORD},
};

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

/// The date and the hour of the first line in a member's log.
fn hour_of_start(member: &Member) -> Result<String> {
    let log = member.log_text()?;
    let (_, time) = log.split_once(r#""ts":""#).context("the log has no time")?;
    Ok(time.split(':').next().unwrap_or_default().to_owned())
}

#[tokio::test]
async fn a_login_is_valid_at_members_whose_clocks_differ_by_an_hour() -> Result<()> {
    let mut cluster = Cluster::prepare(SERVER, 3, &[FAST_LOGINS])?;
    let library = cluster.path("clock.so");
    programs::compile(CLOCK, &["-shared", "-fPIC"], library.as_ref())?;
    for (member, ahead_s) in cluster.members.iter_mut().zip(["-3600", "0", "3600"]) {
        member.environment =
            vec![("LD_PRELOAD".into(), library.clone()), ("CLOCK_AHEAD".into(), ahead_s.into())];
    }
    cluster.start_all().await?;
    if SERVER == Server::Quorate {
        let (first, last) = (hour_of_start(&cluster.members[0])?, hour_of_start(&cluster.members[2])?);
        assert!(first < last, "the clocks do not differ");
    }
    users::enable(&cluster).await?;
    for issuer in &cluster.members {
        let login = async || Ok(Some(issuer.client.token("root", PASSWORD).await?));
        let token = eventually("a login succeeds", login).await?;
        for reader in &cluster.members {
            let read = async || match reader.client.with_token(&token).get("k").await {
                Err(status) if status.code() == Code::Unavailable => Err(status.into()),
                response => Ok(Some(response)),
            };
            let response = eventually("the member is available", read).await?;
            response.with_context(|| format!("{} rejects a token of {}", reader.name, issuer.name))?;
        }
    }
    Ok(())
}
