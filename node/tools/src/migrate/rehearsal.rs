//! Tries the steps of a start in the place of a running etcd, with the code of the real start. Changes nothing.

use super::client_rules;
use crate::{client::root_cause, offline::etcd_data};
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use futures::future::try_join_all;
use quorate_config::{Config, tls::TlsSettings};
use quorate_node::{
    import::etcd_data::MemberReport,
    net::{
        tls::{IdleAuthority, check_client, check_files, files, idle_authorities, require_host},
        transport::PeerTls,
    },
    startup::unusable_files,
    storage::{encryption::master_keys, space::file_system},
    url::Url,
};
use quorate_web::{V2Access, size_text};
use serde_json::{Value, json};
use std::{io, path::PathBuf, time::Duration};
use tokio::time::{sleep, timeout};
use tokio_rustls::rustls::pki_types::CertificateDer;

/// Time limit for the response of another member.
const PEER_LIMIT: Duration = Duration::from_secs(10);
/// A member reads all its data for a hash.
const HASH_LIMIT: Duration = Duration::from_secs(600);
/// Members differ for a moment after each write and compaction.
const COMPARISONS_MAX: usize = 6;
const COMPARISON_PAUSE: Duration = Duration::from_secs(1);
/// The database of a running etcd may change while it is read, so a failed conversion is repeated.
const CONVERSIONS_MAX: usize = 5;

/// Sentences for the operator.
#[derive(Debug, Default)]
pub struct Findings {
    /// Reasons not to switch yet.
    pub problems: Vec<String>,
    pub notes: Vec<String>,
}

/// The certificate chain of a client, and its file.
pub type Shown = (Vec<CertificateDer<'static>>, PathBuf);

pub async fn rehearse(config: &Config, clients: &[Shown]) -> Findings {
    let mut findings = Findings { problems: unusable_files(config), notes: config.warnings.clone() };
    if config.force_new_cluster {
        findings.problems.push("--force-new-cluster would remove all other members: remove this flag".into());
    }
    let unusable_keys = config.encryption_key_file.as_deref().and_then(|file| master_keys::check(file).err());
    findings.problems.extend(unusable_keys.map(|error| quorate_node::full_text(&error)));
    findings.check_authorities(&config.client_tls, "--trusted-ca-file");
    findings.check_authorities(&config.peer_tls, "--peer-trusted-ca-file");
    findings.check_clients(config, clients);
    let members = findings.check_data(config);
    findings.check_peers(config, &members).await;
    findings
}

impl Findings {
    fn require<T>(&mut self, subject: &str, result: Result<T, impl Into<anyhow::Error>>) -> Option<T> {
        result.map_err(|error| self.problems.push(format!("{subject}: {:#}", error.into()))).ok()
    }

    fn check_authorities(&mut self, settings: &TlsSettings, flag: &str) {
        for IdleAuthority { why, is_unsupported } in idle_authorities(settings) {
            if is_unsupported {
                self.problems
                    .push(format!("the certificates of an authority in {flag} would be rejected: {why}"));
            } else {
                self.notes.push(format!("as in etcd, a certificate in {flag} admits no others: {why}"));
            }
        }
    }

    fn check_clients(&mut self, config: &Config, clients: &[Shown]) {
        let settings = &config.client_tls;
        if !settings.client_cert_auth {
            return;
        }
        for (chain, file) in clients {
            self.require(
                &format!("the client with {} would be rejected", file.display()),
                check_client(settings, chain),
            );
        }
        if clients.is_empty() {
            self.notes.push("no certificate of a client was checked: add --client-certs".into());
        }
    }

    /// Returns all members, beginning with this one.
    fn check_data(&mut self, config: &Config) -> Vec<MemberReport> {
        let convert = || etcd_data::convert_running(config);
        let converted = (1..CONVERSIONS_MAX).fold(convert(), |converted, _| converted.or_else(|_| convert()));
        let Some(mut converted) = self.require("cannot import the data", converted) else {
            self.notes.push("the disk space and the other members were not checked".into());
            return Vec::new();
        };
        self.notes.append(&mut converted.notes);
        self.notes.extend(client_rules::notes(
            &converted.state.cluster_version,
            converted.state.auth().is_enabled(),
        ));
        if !converted.state.alarms.is_empty() {
            self.problems.push(
                "etcd has an alarm, which would also stop the writes to Quorate: see `quorate alarm list`, remove \
                 the cause, and run `quorate alarm disarm`"
                    .into(),
            );
        }
        if converted.has_v2_data {
            self.notes.push(format!(
                "etcd has v2 keys or v2 users. They are imported, and Quorate {}. They cannot move back to etcd",
                if config.v2 == V2Access::Off { "hides them (--enable-v2)" } else { "serves them unless you set --enable-v2=false" }
            ));
        }
        self.require(
            "the import needs more disk space",
            check_space(config, converted.database.used_bytes()),
        );
        let own = converted.log.identity.member.to_string();
        converted.members.sort_by_key(|member| member.id != own);
        converted.members
    }

    /// One direction is enough for two members, but the check can only try the direction from this one.
    async fn check_peers(&mut self, config: &Config, members: &[MemberReport]) {
        let Some(others) = members.get(1..).filter(|others| !others.is_empty()) else { return };
        self.require(
            "the other members could not connect",
            config.check_other_members(others.iter().flat_map(MemberReport::urls)),
        );
        // With generated certificates, etcd asks for none, and no authority can verify it.
        let accepts_any_server = config.peer_tls.own.is_none() && config.peer_auto_tls;
        let settings = &TlsSettings { accepts_any_server, ..config.peer_tls.clone() };
        if check_files(settings).is_err() {
            return self.notes.push("the connections to the other members were not checked".into());
        }
        let mut tls = Ok(PeerTls::default());
        if config.uses_tls_with_peers() {
            tls = PeerTls::new(settings, config.checks_peer_addresses);
        }
        let Some(tls) = self.require("cannot use TLS between members", tls) else { return };
        let shown = settings.own_as_client.as_ref().or(settings.own.as_ref());
        if let Some(shown) = shown
            .filter(|_| others.iter().flat_map(|other| &other.peer_urls).any(|url| url.starts_with("https:")))
        {
            let checked = files::chain(&shown.cert_file).and_then(|chain| {
                if settings.client_cert_auth && config.checks_peer_addresses {
                    require_host(&chain[0], &settings.allowed)?;
                }
                check_client(settings, &chain)
            });
            self.require(&format!("the other members would reject {}", shown.cert_file.display()), checked);
        }
        let tls = tls.from_address(config.local_peer_address);
        let mut can_compare = true;
        for MemberReport { id, name, peer_urls, .. } in others {
            let greet = async |urls: &[Url]| {
                let page = tls.ask_etcd(urls, "/version", String::new(), PEER_LIMIT).await?;
                // etcd sets neither header.
                let proxy = ["server", "via"].into_iter().find_map(|name| page.headers().get(name)).cloned();
                page.body()
                    .contains("etcdserver")
                    .then_some(proxy)
                    .ok_or_else(|| io::Error::other("the response is not from etcd"))
            };
            let greeted = ask(peer_urls, PEER_LIMIT, greet).await;
            if let Ok(Some(proxy)) = &greeted {
                self.problems.push(format!(
                    "the member {name} is behind the HTTP proxy {proxy:?}. Quorate connects with `Upgrade: quorate`, \
                     and this check cannot test that while etcd runs. Let the proxy forward plain TCP, or make sure \
                     that it passes on the headers Upgrade and Connection, and then disregard this problem"
                ));
            }
            if let Err(error) = greeted {
                can_compare = false;
                self.problems.push(format!(
                    "cannot connect to the member {name} at {}: {error:#}. If that member runs, search its log for \
                     \"rejected connection\", and check firewalls. If it is lost, run `quorate member remove {id}`",
                    peer_urls.join(",")
                ));
            }
        }
        if can_compare {
            self.require("the members of etcd may have different keys", compare_keys(&tls, members).await);
        } else {
            self.notes.push(
                "the keys of the members were not compared: run `quorate endpoint hashkv --cluster`".into(),
            );
        }
    }
}

async fn ask<T>(
    urls: &[String],
    limit: Duration,
    request: impl AsyncFnOnce(&[Url]) -> io::Result<T>,
) -> Result<T> {
    let asked = timeout(limit, request(&Url::list(urls).map_err(anyhow::Error::msg)?)).await;
    asked.unwrap_or_else(|late| Err(late.into())).map_err(|error| anyhow!(root_cause(&error)))
}

/// etcd keeps serving with members that differ, but Quorate would not start.
async fn compare_keys(tls: &PeerTls, members: &[MemberReport]) -> Result<()> {
    // 0 is the newest revision of each member.
    let mut revision = 0;
    let mut pages = Vec::new();
    for _ in 0..COMPARISONS_MAX {
        let hash = async |member: &MemberReport| {
            let body = json!({ "revision": revision }).to_string();
            let request = async |urls: &[Url]| {
                tls.ask_etcd(urls, "/members/hashkv", body, PEER_LIMIT).await.map(|page| page.into_body())
            };
            ask(&member.peer_urls, HASH_LIMIT, request).await.with_context(|| member.name.clone())
        };
        pages = try_join_all(members.iter().map(hash)).await?;
        let found: Vec<Value> =
            pages.iter().map(|page| serde_json::from_str(page).unwrap_or_default()).collect();
        let is_equal = |field| found.iter().all(|one| one.is_object() && one[field] == found[0][field]);
        if is_equal("hash") && is_equal("compact_revision") && (revision > 0 || is_equal("header")) {
            return Ok(());
        }
        revision = found.iter().filter_map(|one| one["header"]["revision"].as_i64()).max().unwrap_or(0);
        sleep(COMPARISON_PAUSE).await;
    }
    let answers =
        members.iter().zip(pages).map(|(member, page)| format!("{}: {:.200}; ", member.name, page.trim()));
    let answers: String = answers.collect();
    bail!("{answers}see `quorate endpoint hashkv --cluster`, and replace each member with wrong keys")
}

/// The copy of the data must fit even if it does not compress, and must leave the reserve of a member.
fn check_space(config: &Config, data_bytes: u64) -> Result<()> {
    let state = config.data_dir.join("member");
    let wal = config.wal_dir.clone().unwrap_or_else(|| state.join("wal"));
    for (path, data_bytes) in [(state, data_bytes), (wal, 0)] {
        let disk = file_system(&path).with_context(|| path.display().to_string())?;
        // The second reserve is for the first segments of the WAL and the journal.
        let needed = data_bytes + 2 * disk.least_reserve();
        ensure!(
            disk.free_bytes >= needed,
            "{} has {} free, but needs {}. Free space, or run `quorate compaction` and `quorate defrag`",
            path.display(),
            size_text(disk.free_bytes),
            size_text(needed)
        );
    }
    Ok(())
}
