//! Tries the steps of a start in the place of a running etcd, with the code of the real start. Changes nothing.

use super::{etcd_data, inspect::MemberReport};
use crate::{
    commands::client::root_cause,
    config::Config,
    net::{tls::files, transport::PeerTls},
    storage::{encryption::master_keys, space::file_system},
    url::Url,
};
use indicatif::HumanBytes;
use quorate_web::V2Access;
use std::{path::PathBuf, time::Duration};
use tokio::time::timeout;
use tokio_rustls::rustls::pki_types::CertificateDer;

/// Time limit for the response of another member.
const PEER_LIMIT: Duration = Duration::from_secs(10);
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
    let mut findings = Findings { problems: config.unusable_files(), notes: config.warnings.clone() };
    if config.force_new_cluster.is_some() {
        findings.problems.push("--force-new-cluster would remove all other members: remove this flag".into());
    }
    findings
        .problems
        .extend(config.encryption_key_file.as_deref().and_then(|file| master_keys::read(file).err()));
    findings.check_clients(config, clients);
    let others = findings.check_data(config);
    findings.check_peers(config, &others).await;
    findings
}

impl Findings {
    fn require<T>(&mut self, subject: &str, result: Result<T, String>) -> Option<T> {
        result.map_err(|error| self.problems.push(format!("{subject}: {error}"))).ok()
    }

    fn check_clients(&mut self, config: &Config, clients: &[Shown]) {
        let settings = &config.client_tls;
        if settings.own.is_none() && config.client_auto_tls {
            self.notes.push(
                "Quorate will generate a new certificate (--auto-tls), which clients must trust".into(),
            );
        }
        if !settings.client_cert_auth {
            return;
        }
        self.require("the clients of an authority would be rejected", settings.check_authorities());
        for (chain, file) in clients {
            self.require(
                &format!("the client with {} would be rejected", file.display()),
                settings.check_client(chain),
            );
        }
        if clients.is_empty() {
            self.notes.push("no certificate of a client was checked: add --client-certs".into());
        }
    }

    /// Returns the other members.
    fn check_data(&mut self, config: &Config) -> Vec<MemberReport> {
        let convert = || etcd_data::convert_running(config);
        let converted = (1..CONVERSIONS_MAX).fold(convert(), |converted, _| converted.or_else(|_| convert()));
        let Some(mut converted) = self.require("cannot import the data", converted) else {
            self.notes.push("the disk space and the other members were not checked".into());
            return Vec::new();
        };
        self.notes.append(&mut converted.notes);
        if !converted.state.alarms.is_empty() {
            self.problems.push(
                "etcd has an alarm, which would also stop the writes to Quorate: see `etcdctl alarm list`, remove \
                 the cause, and run `etcdctl alarm disarm`"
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
        converted.members.retain(|member| member.id != own);
        converted.members
    }

    /// etcd also sends its messages over the connections that other members have opened. So it works even if its
    /// own connections are refused, but Quorate does not.
    async fn check_peers(&mut self, config: &Config, others: &[MemberReport]) {
        let settings = &config.peer_tls;
        // Quorate does not support the keys that etcd generates, and will replace them.
        let is_generated = settings.own.is_none() && config.peer_auto_tls;
        if settings.check().is_err() {
            return self.notes.push("the connections to the other members were not checked".into());
        }
        let mut tls = Ok(PeerTls::default());
        if config.uses_tls_with_peers() && !is_generated {
            tls = PeerTls::new(settings, config.checks_peer_addresses);
        }
        let Some(tls) = self.require("cannot use TLS between members", tls) else { return };
        let shown = settings.own_as_client.as_ref().or(settings.own.as_ref());
        if let Some(shown) = shown
            .filter(|_| others.iter().flat_map(|other| &other.peer_urls).any(|url| url.starts_with("https:")))
        {
            let checked = files::chain(&shown.cert_file).and_then(|chain| settings.check_client(&chain));
            self.require(&format!("the other members would reject {}", shown.cert_file.display()), checked);
        }
        let tls = tls.from_address(config.local_peer_address);
        for MemberReport { id, name, peer_urls, .. } in others {
            let ask = async {
                let asked =
                    timeout(PEER_LIMIT, tls.ask_etcd(&Url::list(peer_urls)?, is_generated, PEER_LIMIT)).await;
                asked.unwrap_or_else(|late| Err(late.into())).map_err(|error| {
                    format!(
                        "{}. If that member runs, search its log for \"rejected connection\", and check firewalls. \
                         If it is lost, run `etcdctl member remove {id}`",
                        root_cause(&error)
                    )
                })
            };
            self.require(
                &format!("cannot connect to the member {name} at {}", peer_urls.join(",")),
                ask.await,
            );
        }
    }
}

/// The copy of the data must fit even if it does not compress, and must leave the reserve of a member.
fn check_space(config: &Config, data_bytes: u64) -> Result<(), String> {
    let state = config.data_dir.join("member");
    let wal = config.wal_dir.clone().unwrap_or_else(|| state.join("wal"));
    for (path, data_bytes) in [(state, data_bytes), (wal, 0)] {
        let disk = file_system(&path).map_err(|error| format!("{}: {error}", path.display()))?;
        // The second reserve is for the first segments of the WAL and the journal.
        let needed = data_bytes + 2 * disk.least_reserve();
        if disk.free_bytes < needed {
            return Err(format!(
                "{} has {} free, but needs {}. Free space, or run `etcdctl compact` and `etcdctl defrag`",
                path.display(),
                HumanBytes(disk.free_bytes),
                HumanBytes(needed)
            ));
        }
    }
    Ok(())
}
