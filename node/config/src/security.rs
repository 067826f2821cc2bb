//! The flags for TLS.

use super::{
    Config,
    notation::{List, ValueError, list},
    tls::{Allowed, KeyPair, Protocol, TlsSettings, TlsVersion},
};
use anyhow::{Result, bail};
use clap::Args;
use quorate_options::url::{Address, Url};
use std::{collections::BTreeMap, net::IpAddr, path::PathBuf};
use tokio_rustls::rustls::{CipherSuite, SupportedCipherSuite, crypto::aws_lc_rs};

#[derive(Args)]
pub(super) struct ClientTlsFlags {
    /// Server certificate for https:// client URLs, followed by its intermediate certificates, in PEM
    #[arg(long)]
    pub cert_file: Option<PathBuf>,
    /// Private key of --cert-file, in PEM
    #[arg(long)]
    pub key_file: Option<PathBuf>,
    /// Require clients at https:// URLs to present a certificate signed by --trusted-ca-file. A client
    /// without a token is the user in its common name (CN)
    #[arg(long)]
    pub client_cert_auth: bool,
    /// CA certificates that verify clients, in PEM. Clients must then present a certificate
    #[arg(long)]
    pub trusted_ca_file: Option<PathBuf>,
    /// Common names (CN) accepted in the certificates of clients, comma separated
    #[arg(long, default_value = "", value_parser = list)]
    pub client_cert_allowed_cn: List,
    /// Host names accepted in the certificates of clients, comma separated
    #[arg(long, default_value = "", value_parser = list)]
    pub client_cert_allowed_hostname: List,
    /// Certificate revocation list for clients, in DER or PEM
    #[arg(long)]
    pub client_crl_file: Option<PathBuf>,
    /// Generate the server certificate for clients if --cert-file is not set. Connections are encrypted, but
    /// clients cannot verify this member
    #[arg(long)]
    pub auto_tls: bool,
    /// Accepted for compatibility and checked, but not used: a member never connects to its own client URLs
    #[arg(long)]
    pub client_cert_file: Option<PathBuf>,
    /// Private key of --client-cert-file, in PEM
    #[arg(long)]
    pub client_key_file: Option<PathBuf>,
}

#[derive(Args)]
pub(super) struct PeerTlsFlags {
    /// Certificate for connections between members, followed by its intermediate certificates, in PEM
    #[arg(long)]
    pub peer_cert_file: Option<PathBuf>,
    /// Private key of --peer-cert-file, in PEM
    #[arg(long)]
    pub peer_key_file: Option<PathBuf>,
    /// Require other members at https:// URLs to present a certificate signed by --peer-trusted-ca-file
    #[arg(long)]
    pub peer_client_cert_auth: bool,
    /// CA certificates that verify other members, in PEM. Members must then present a certificate
    #[arg(long)]
    pub peer_trusted_ca_file: Option<PathBuf>,
    /// Common names (CN) accepted in the certificates of other members, comma separated
    #[arg(long, default_value = "", value_parser = list)]
    pub peer_cert_allowed_cn: List,
    /// Host names accepted in the certificates of other members, comma separated
    #[arg(long, default_value = "", value_parser = list)]
    pub peer_cert_allowed_hostname: List,
    /// Certificate revocation list for members, in DER or PEM
    #[arg(long)]
    pub peer_crl_file: Option<PathBuf>,
    /// Certificate that this member presents when it connects to other members, in PEM [default:
    /// --peer-cert-file]
    #[arg(long)]
    pub peer_client_cert_file: Option<PathBuf>,
    /// Private key of --peer-client-cert-file, in PEM
    #[arg(long)]
    pub peer_client_key_file: Option<PathBuf>,
    /// Accept members that connect from an address that is not in their certificate, also if it has no address
    #[arg(long)]
    pub peer_skip_client_san_verification: bool,
    /// Generate the certificate for members if --peer-cert-file is not set. Connections are encrypted, but
    /// any process can connect as a member
    #[arg(long)]
    pub peer_auto_tls: bool,
    /// Accept members on other machines without a certificate, although clients need one. Any process that reaches
    /// the peer port can then read and change every key
    #[arg(long)]
    pub peers_without_certificates: bool,
}

#[derive(Args)]
pub(super) struct TlsFlags {
    /// Minimum TLS version: TLS1.2 or TLS1.3
    #[arg(long, default_value = "TLS1.2", value_parser = version)]
    pub tls_min_version: TlsVersion,
    /// Maximum TLS version: TLS1.2 or TLS1.3 [default: TLS1.3]
    #[arg(long, value_parser = version)]
    pub tls_max_version: Option<TlsVersion>,
    /// Cipher suites of TLS 1.2, comma separated, such as TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 [default: all
    /// supported]
    #[arg(long, default_value = "", value_parser = list)]
    pub cipher_suites: List,
    /// Years until a generated certificate expires
    #[arg(long, default_value = "1", value_parser = years)]
    pub self_signed_cert_validity: u32,
}

impl ClientTlsFlags {
    pub fn settings(self, tls: &TlsFlags) -> Result<TlsSettings> {
        let allowed = allowed("client", self.client_cert_allowed_cn, self.client_cert_allowed_hostname)?;
        Ok(TlsSettings {
            own: key_pair("", self.cert_file, self.key_file)?,
            own_as_client: key_pair("client-", self.client_cert_file, self.client_key_file)?,
            // As in etcd, a trusted CA file makes client certificates mandatory, but only
            // `--client-cert-auth` authenticates a client as the user in its certificate.
            names_users: self.client_cert_auth,
            client_cert_auth: self.client_cert_auth
                || self.trusted_ca_file.is_some()
                || allowed != Allowed::All,
            trusted_ca_file: self.trusted_ca_file,
            allowed,
            crl_file: self.client_crl_file,
            accepts_any_server: false,
            server_name: None,
            protocol: protocol(tls)?,
        })
    }
}

impl PeerTlsFlags {
    pub fn settings(self, tls: &TlsFlags, discovery_domain: Option<String>) -> Result<TlsSettings> {
        let allowed = allowed("peer", self.peer_cert_allowed_cn, self.peer_cert_allowed_hostname)?;
        let has_ca = self.peer_trusted_ca_file.is_some();
        Ok(TlsSettings {
            own: key_pair("peer-", self.peer_cert_file, self.peer_key_file)?,
            own_as_client: key_pair("peer-client-", self.peer_client_cert_file, self.peer_client_key_file)?,
            names_users: false,
            client_cert_auth: self.peer_client_cert_auth || has_ca || allowed != Allowed::All,
            // DNS can be forged. So without a trusted CA file, certificates must be valid for the discovery
            // domain, not for the host in an SRV record.
            server_name: discovery_domain.filter(|_| !has_ca),
            trusted_ca_file: self.peer_trusted_ca_file,
            allowed,
            crl_file: self.peer_crl_file,
            accepts_any_server: false,
            protocol: protocol(tls)?,
        })
    }
}

fn key_pair(prefix: &str, cert: Option<PathBuf>, key: Option<PathBuf>) -> Result<Option<KeyPair>> {
    match (cert, key) {
        (Some(cert_file), Some(key_file)) => Ok(Some(KeyPair { cert_file, key_file })),
        (None, None) => Ok(None),
        _ => bail!("--{prefix}cert-file and --{prefix}key-file must both be present"),
    }
}

fn allowed(side: &str, names: List, hosts: List) -> Result<Allowed> {
    match (&names[..], &hosts[..]) {
        ([], []) => Ok(Allowed::All),
        (_, []) => Ok(Allowed::Names(names)),
        ([], _) => Ok(Allowed::Hosts(hosts)),
        _ => bail!(
            "AllowedCNs and AllowedHostnames are mutually exclusive (--{side}-cert-allowed-cn={names:?}, \
             --{side}-cert-allowed-hostname={hosts:?})"
        ),
    }
}

fn years(text: &str) -> Result<u32, ValueError> {
    match text.parse().map_err(|_| ValueError::Syntax)? {
        0 => {
            Err(ValueError::Unusable("selfSignedCertValidity is invalid,it should be greater than 0".into()))
        }
        years => Ok(years),
    }
}

/// Only the minimum version can be empty here: an empty maximum is unset.
fn version(text: &str) -> Result<TlsVersion, ValueError> {
    match text {
        "TLS1.2" | "" => Ok(TlsVersion::Tls12),
        "TLS1.3" => Ok(TlsVersion::Tls13),
        _ => Err(ValueError::Unusable(format!(
            "unexpected TLS version {text:?} (must be one of: TLS1.2, TLS1.3)"
        ))),
    }
}

/// Suites that Go supports and rustls does not, because they lack forward secrecy or authenticated
/// encryption.
const UNSUPPORTED_CIPHER_SUITES: [&str; 16] = [
    "TLS_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
];
/// Suites of TLS 1.3, which are always enabled.
const TLS13_CIPHER_SUITES: [&str; 3] =
    ["TLS_AES_128_GCM_SHA256", "TLS_AES_256_GCM_SHA384", "TLS_CHACHA20_POLY1305_SHA256"];

fn protocol(flags: &TlsFlags) -> Result<Protocol> {
    let least = flags.tls_min_version;
    let most = flags.tls_max_version.unwrap_or(TlsVersion::Tls13);
    if least > most {
        bail!(
            "min version (TLS1.3) is greater than max version (TLS1.2) (--tls-min-version, \
             --tls-max-version)"
        );
    }
    let names = &flags.cipher_suites;
    if names.is_empty() {
        return Ok(Protocol { versions: least..=most, cipher_suites: None });
    }
    if least == TlsVersion::Tls13 {
        bail!(
            "cipher suites cannot be configured when only TLS1.3 is enabled (--cipher-suites, \
             --tls-min-version)"
        );
    }
    let mut suites = Vec::new();
    for name in names {
        // Go also accepts older names without the hash for two suites.
        let whole = if name.ends_with("_POLY1305") { format!("{name}_SHA256") } else { name.clone() };
        match cipher_suite(&whole) {
            Some(suite) => suites.push(suite),
            None if UNSUPPORTED_CIPHER_SUITES.contains(&name.as_str())
                || TLS13_CIPHER_SUITES.contains(&name.as_str()) => {}
            None => bail!("unexpected TLS cipher suite {name:?} (--cipher-suites)"),
        }
    }
    if suites.is_empty() && most == TlsVersion::Tls12 {
        bail!("--cipher-suites has no supported cipher suite: {}", names.join(", "));
    }
    Ok(Protocol { versions: least..=most, cipher_suites: Some(suites) })
}

/// The supported TLS 1.2 suite of this name. The names are those of Go.
fn cipher_suite(name: &str) -> Option<CipherSuite> {
    let of_tls12 = aws_lc_rs::ALL_CIPHER_SUITES.iter().filter(|suite| suite.tls13().is_none());
    of_tls12.map(SupportedCipherSuite::suite).find(|suite| suite.as_str() == Some(name))
}

/// Checks that URLs and certificates fit each other, and adds warnings about flags without effect.
pub(super) fn check(config: &Config, warnings: &mut Vec<String>) -> Result<()> {
    let Config { client_tls, peer_tls, listen_client_urls, listen_peer_urls, .. } = config;
    let client_urls = || listen_client_urls.iter().chain(&config.listen_client_http_urls);
    for (tls, is_auto, side) in
        [(client_tls, config.client_auto_tls, "client"), (peer_tls, config.peer_auto_tls, "peer")]
    {
        if is_auto && tls.own.is_some() {
            warnings.push(format!("ignoring {side} auto TLS since certs given"));
        }
    }
    let has_peer_certificate = peer_tls.own.is_some() || config.peer_auto_tls;
    if let Some(url) = listen_peer_urls.iter().find(|url| url.is_secure()).filter(|_| !has_peer_certificate) {
        bail!("cannot listen on TLS for {url}: --peer-cert-file and --peer-key-file are not presented");
    }
    if client_tls.own.is_none() && !config.client_auto_tls {
        if let Some(url) = client_urls().find(|url| url.is_secure()) {
            bail!(
                "TLS key/cert (--cert-file, --key-file) must be provided for client url \
                 {url} with HTTPS scheme"
            );
        }
        if config.listen_metrics_urls.iter().any(|url| url.is_secure()) {
            bail!("client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url");
        }
    }
    let clients = client_urls().map(|url| (url, "http or unix", client_tls, "client"));
    let peers = listen_peer_urls.iter().map(|url| (url, "HTTP", peer_tls, "peer-client"));
    for (url, scheme, tls, side) in clients.chain(peers).filter(|(url, ..)| !url.is_secure()) {
        if tls.own.is_some() {
            warnings.push(format!(
                "scheme is {scheme} while key and cert files are present; ignoring key \
                 and cert files for {url}"
            ));
        }
        if tls.client_cert_auth {
            warnings.push(format!(
                "scheme is {scheme} while --{side}-cert-auth is enabled; ignoring client cert auth for {url}"
            ));
        }
    }
    let serves_clients = client_urls().chain(&config.listen_metrics_urls).any(|url| url.is_secure());
    let serves_peers = listen_peer_urls.iter().any(|url| url.is_secure());
    for (tls, is_served, others, flag) in [
        (client_tls, serves_clients, "clients", "trusted-ca-file"),
        (peer_tls, serves_peers, "members", "peer-trusted-ca-file"),
    ] {
        if is_served && tls.client_cert_auth && tls.trusted_ca_file.is_none() {
            bail!(
                "{others} must present a certificate, but --{flag} is not set, so a certificate of any public CA \
                 would do. Set --{flag} to the certificate of your CA; to trust every CA of this system, set it to \
                 their bundle, such as /etc/ssl/certs/ca-certificates.crt"
            );
        }
    }
    config
        .check_other_members(config.initial_cluster.iter().flat_map(BTreeMap::values).flatten().cloned())?;
    let place = if config.keeps_open_peer_urls_local() { " on this machine" } else { "" };
    for url in listen_peer_urls.iter().filter(|url| config.guards_clients() && !config.guards_peers_at(url)) {
        warnings.push(format!(
            "clients need a certificate, but members do not: any process{place} that can connect to {url} can act \
             as a member and change every key. Use an https:// URL with --peer-client-cert-auth and \
             --peer-trusted-ca-file"
        ));
    }
    Ok(())
}

impl Config {
    /// Whether peers without a certificate must be on this machine. A peer can read and change every key, so it
    /// would bypass the certificates that clients on other machines need.
    #[must_use]
    pub fn keeps_open_peer_urls_local(&self) -> bool {
        self.guards_clients()
            && !self.accepts_peers_without_certificates
            && self.listen_client_urls.iter().all(|url| url.is_secure() || is_local(url))
    }

    /// Checks that the members at these peer URLs could connect to this one.
    ///
    /// # Errors
    /// [`Self::keeps_open_peer_urls_local`] would keep one of them out. The text has the next step.
    pub fn check_other_members(&self, mut urls: impl Iterator<Item = Url>) -> Result<()> {
        let listened = &self.listen_peer_urls;
        // If all URLs are local, a proxy on this machine passes on the connections.
        let is_closed = self.keeps_open_peer_urls_local()
            && !listened.iter().any(|url| self.guards_peers_at(url))
            && !listened.iter().all(is_local);
        let is_own = |url: &Url| self.advertise_peer_urls.iter().any(|own| host(own) == host(url));
        if let Some(url) = urls.find(|url| is_closed && !is_local(url) && !is_own(url)) {
            bail!(
                "clients need a certificate, but members such as {url} do not, so any process that reaches the peer \
                 port could read and change every key. Use https:// peer URLs with --peer-trusted-ca-file, or set \
                 --peers-without-certificates if only members can reach that port"
            );
        }
        Ok(())
    }

    fn guards_clients(&self) -> bool {
        self.client_tls.client_cert_auth && self.listen_client_urls.iter().any(Url::is_secure)
    }

    fn guards_peers_at(&self, url: &Url) -> bool {
        url.is_secure() && self.peer_tls.client_cert_auth
    }
}

/// Whether only processes on this machine can connect to the URL.
pub(super) fn is_local(url: &Url) -> bool {
    host(url).is_none_or(|host| host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback()))
}

/// `None` for a Unix socket.
pub(super) fn host(url: &Url) -> Option<String> {
    match url.address() {
        Address::Tcp { host, .. } => Some(host.to_ascii_lowercase()),
        Address::Unix(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{error, read};
    use super::*;

    const CLIENTS: [&str; 2] =
        ["--listen-client-urls=https://127.0.0.1:2379", "--advertise-client-urls=https://127.0.0.1:2379"];

    #[test]
    fn secure_urls_need_a_certificate_and_its_key() {
        assert_eq!(
            error(&CLIENTS),
            "TLS key/cert (--cert-file, --key-file) must be provided for client url https://127.0.0.1:2379 \
             with HTTPS scheme"
        );
        assert_eq!(
            error(&["--listen-metrics-urls=https://127.0.0.1:1"]),
            "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url"
        );
        assert_eq!(error(&["--cert-file=c"]), "--cert-file and --key-file must both be present");
        let config = read(&[&CLIENTS[..], &["--cert-file=c", "--key-file=k"]].concat()).unwrap();
        assert_eq!(config.client_tls.own, Some(KeyPair { cert_file: "c".into(), key_file: "k".into() }));
        assert!(!config.client_tls.client_cert_auth && config.warnings.is_empty(), "{:?}", config.warnings);
    }

    #[test]
    fn trusted_ca_file_makes_client_certificates_mandatory() {
        let given = ["--cert-file=c", "--key-file=k", "--trusted-ca-file=a"];
        assert!(read(&[&CLIENTS[..], &given].concat()).unwrap().client_tls.client_cert_auth);
        let warnings = read(&given).unwrap().warnings;
        assert!(
            warnings.len() == 2
                && warnings.iter().all(|warning| warning.starts_with("scheme is http or unix")),
            "{warnings:?}"
        );
    }

    #[test]
    fn certificates_are_never_checked_against_the_authorities_of_the_system() {
        let peers =
            ["--listen-peer-urls=https://127.0.0.1:1", "--initial-advertise-peer-urls=https://127.0.0.1:1"];
        let metrics = ["--listen-metrics-urls=https://127.0.0.1:1"];
        for (urls, flags, missing) in [
            (&CLIENTS[..], &["--cert-file=c", "--key-file=k", "--client-cert-auth"][..], "--trusted-ca-file"),
            (&CLIENTS, &["--auto-tls", "--client-cert-allowed-cn=a"], "--trusted-ca-file"),
            (&metrics, &["--cert-file=c", "--key-file=k", "--client-cert-auth"], "--trusted-ca-file"),
            (&peers, &["--peer-auto-tls", "--peer-client-cert-auth"], "--peer-trusted-ca-file"),
        ] {
            let error = error(&[urls, flags].concat());
            assert!(error.contains(&format!("but {missing} is not set")), "{error}");
            assert!(read(&[urls, flags, &[&format!("{missing}=a")]].concat()).is_ok());
            assert!(read(flags).is_ok(), "without TLS, these flags have no effect");
        }
    }

    #[test]
    fn open_peer_urls_cause_a_warning_if_clients_need_certificates() {
        let clients = [&CLIENTS[..], &["--cert-file=c", "--key-file=k", "--trusted-ca-file=a"]].concat();
        let peers =
            ["--listen-peer-urls=https://127.0.0.1:1", "--initial-advertise-peer-urls=https://127.0.0.1:1"];
        let encrypted = [&peers[..], &["--peer-cert-file=c", "--peer-key-file=k"]].concat();
        let warnings = |flags: &[&[&str]]| read(&flags.concat()).unwrap().warnings;
        for (open, url) in [(&encrypted[..], "https://127.0.0.1:1"), (&[], "http://localhost:2380")] {
            let warnings = warnings(&[&clients, open]);
            assert!(
                warnings.len() == 1
                    && warnings[0].contains(&format!("on this machine that can connect to {url} can act")),
                "{warnings:?}"
            );
        }
        assert!(warnings(&[&clients, &encrypted, &["--peer-trusted-ca-file=a"]]).is_empty());
        assert!(warnings(&[&encrypted]).is_empty(), "clients need no certificate either");
    }

    #[test]
    fn peers_have_their_own_tls_flags() {
        let urls =
            ["--listen-peer-urls=https://127.0.0.1:1", "--initial-advertise-peer-urls=https://127.0.0.1:1"];
        let error = error(&urls);
        assert!(
            error.starts_with("cannot listen on TLS for https://127.0.0.1:1: --peer-cert-file"),
            "{error}"
        );
        let own = [
            "--peer-cert-file=c",
            "--peer-key-file=k",
            "--peer-client-cert-file=d",
            "--peer-client-key-file=l",
            "--peer-trusted-ca-file=a",
        ];
        let config = read(
            &[&urls[..], &own, &["--peer-cert-allowed-cn=a,b", "--peer-skip-client-san-verification"]]
                .concat(),
        )
        .unwrap();
        assert_eq!(config.peer_tls.allowed, Allowed::Names(vec!["a".into(), "b".into()]));
        assert_eq!(config.peer_tls.own_as_client.as_ref().map(|pair| &pair.key_file), Some(&"l".into()));
        assert!(
            config.peer_tls.client_cert_auth && !config.checks_peer_addresses && config.uses_tls_with_peers()
        );
        assert!(!read(&[]).unwrap().uses_tls_with_peers());
        for side in ["peer", "client"] {
            let both = [format!("--{side}-cert-allowed-cn=a"), format!("--{side}-cert-allowed-hostname=b")];
            let error = read(&both.each_ref().map(String::as_str)).unwrap_err();
            assert!(error.message.contains("mutually exclusive"), "{}", error.message);
        }
    }

    #[test]
    fn tls_versions_and_cipher_suites_have_the_names_of_go() {
        let protocol = |flags: &[&str]| read(flags).unwrap().client_tls.protocol;
        assert_eq!(protocol(&[]), Protocol::default());
        assert_eq!(protocol(&["--tls-min-version=TLS1.3"]).versions, TlsVersion::Tls13..=TlsVersion::Tls13);
        let named = protocol(&[
            "--cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305,\
             TLS_RSA_WITH_AES_128_CBC_SHA",
        ]);
        assert_eq!(
            named.cipher_suites.map(|suites| suites.len()),
            Some(2),
            "one suite is not supported by rustls"
        );
        for (flags, expected) in [
            (
                &["--tls-min-version=TLS1.1"][..],
                "unexpected TLS version \"TLS1.1\" (must be one of: TLS1.2, TLS1.3) (--tls-min-version)",
            ),
            (
                &["--tls-min-version=TLS1.3", "--tls-max-version=TLS1.2"],
                "min version (TLS1.3) is greater than max version (TLS1.2) (--tls-min-version, \
                 --tls-max-version)",
            ),
            (&["--cipher-suites=TLS_NONE"], "unexpected TLS cipher suite \"TLS_NONE\" (--cipher-suites)"),
            (
                &["--tls-min-version=TLS1.3", "--cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"],
                "cipher suites cannot be configured when only TLS1.3 is enabled (--cipher-suites, \
                 --tls-min-version)",
            ),
            (
                &["--tls-max-version=TLS1.2", "--cipher-suites=TLS_RSA_WITH_RC4_128_SHA"],
                "--cipher-suites has no supported cipher suite: TLS_RSA_WITH_RC4_128_SHA",
            ),
        ] {
            assert_eq!(error(flags), expected);
        }
    }

    #[test]
    fn auto_tls_needs_no_certificate_files() {
        let config =
            read(&[&CLIENTS[..], &["--auto-tls", "--self-signed-cert-validity=3"]].concat()).unwrap();
        assert!(config.client_auto_tls && !config.peer_auto_tls && config.self_signed_years == 3);
        assert!(error(&["--self-signed-cert-validity=0"]).contains("should be greater than 0"));
        let both = read(&[&CLIENTS[..], &["--auto-tls", "--cert-file=c", "--key-file=k"]].concat()).unwrap();
        assert_eq!(both.warnings, ["ignoring client auto TLS since certs given"]);
    }
}
