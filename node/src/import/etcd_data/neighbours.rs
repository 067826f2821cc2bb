//! Checks before an import that the imported member could form a cluster with the others. After the import, etcd no
//! longer starts on the directory.

use super::MemberReport;
use crate::{net::transport::PeerTls, url::Url};
use anyhow::{Result, bail, ensure};
use futures::future::join_all;
use quorate_config::Config;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// A member of Quorate that is still importing accepts the connection, and never answers.
const ANSWER_LIMIT: Duration = Duration::from_secs(1);
/// The members of etcd do not stop at the same moment.
const PATIENCE: Duration = Duration::from_secs(10);
const PAUSE: Duration = Duration::from_millis(200);
/// Only etcd has this page on its peer port.
const PAGE_OF_ETCD: &str = "/raft/probing";

/// The peer ports must be bound already.
///
/// # Errors
/// Another member still runs etcd, or the other members could not connect to this one. The text has the next step.
pub(super) fn check(config: &Config, own: &MemberReport, members: &[MemberReport]) -> Result<()> {
    let others = Vec::from_iter(members.iter().filter(|member| member.id != own.id));
    if others.is_empty() {
        return Ok(());
    }
    config.check_other_members(others.iter().copied().flat_map(MemberReport::urls))?;
    // Quorate cannot use the keys that etcd generates.
    let has_tls = config.uses_tls_with_peers() && (config.peer_tls.own.is_some() || !config.peer_auto_tls);
    let tls = if has_tls { PeerTls::new(&config.peer_tls, false)? } else { PeerTls::default() };
    let tls = tls.from_address(config.local_peer_address);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let checked = runtime.block_on(async {
        let end = Instant::now() + PATIENCE;
        loop {
            match check_once(config, &tls, own, &others).await {
                Err(_) if Instant::now() < end => sleep(PAUSE).await,
                checked => return checked,
            }
        }
    });
    // The lookup of a name may still hang.
    runtime.shutdown_background();
    checked
}

async fn check_once(
    config: &Config,
    tls: &PeerTls,
    own: &MemberReport,
    others: &[&MemberReport],
) -> Result<()> {
    let stored = own.urls();
    // Not every network lets a member reach its own address, so the flag is proof enough.
    if !stored.iter().any(|url| config.advertise_peer_urls.contains(url)) {
        let is_served =
            |url: &&Url| config.listen_peer_urls.iter().any(|own| own.is_secure() == url.is_secure());
        let served = Vec::from_iter(stored.iter().filter(is_served).cloned());
        ensure!(
            !served.is_empty()
                && timeout(ANSWER_LIMIT, tls.knock(&served)).await.is_ok_and(|knock| knock.is_ok()),
            "the other members know this one as {}, but it is not reachable there. Give it that address in \
             --initial-advertise-peer-urls, or start etcd again and run `quorate member update {} --peer-urls URLS`",
            own.peer_urls.join(","),
            own.id
        );
    }
    let runs_etcd = async |member: &&MemberReport| {
        let urls = Url::list(&member.peer_urls).ok()?;
        let page = timeout(ANSWER_LIMIT, tls.ask_etcd(&urls, PAGE_OF_ETCD, String::new(), PATIENCE))
            .await
            .ok()?
            .ok()?;
        page.status().is_success().then(|| format!("{} ({})", member.name, member.peer_urls.join(",")))
    };
    let running = Vec::from_iter(join_all(others.iter().map(runs_etcd)).await.into_iter().flatten());
    if !running.is_empty() {
        bail!(
            "etcd still runs as the member {}, and cannot be in one cluster with Quorate. Stop all members of etcd \
             before you start Quorate, or start etcd here again",
            running.join(" and ")
        );
    }
    Ok(())
}
