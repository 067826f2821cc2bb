//! The TLS settings that follow from the flags. The member reads the files that they name.

use std::{fmt, ops::RangeInclusive, path::PathBuf};
use tokio_rustls::rustls::CipherSuite;

/// The TLS flags for clients, or those for peers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct TlsSettings {
    /// The certificate of the server. Without it, no client can connect. It is also presented to peers,
    /// unless `own_as_client` is set.
    pub own: Option<KeyPair>,
    /// The certificate for connections that this process opens.
    pub own_as_client: Option<KeyPair>,
    /// Trusted authorities. By default, the authorities that the system trusts.
    pub trusted_ca_file: Option<PathBuf>,
    /// Clients must present a certificate.
    pub client_cert_auth: bool,
    /// A client without a token is authenticated as the user in its certificate's common name (CN).
    pub names_users: bool,
    /// Restricts the trusted certificates further, by their names.
    pub allowed: Allowed,
    /// Revoked certificates, in DER or PEM.
    pub crl_file: Option<PathBuf>,
    /// Accept every server certificate: certificates that members generate themselves have no authority.
    pub accepts_any_server: bool,
    /// The certificates of servers must be valid for this name, not for the host in their URL.
    pub server_name: Option<String>,
    /// The flags give clients and peers the same value.
    pub protocol: Protocol,
}

impl TlsSettings {
    /// The paths of all certificates, keys and revocation lists.
    pub fn files(&self) -> impl Iterator<Item = &PathBuf> {
        let pairs = self.own.iter().chain(&self.own_as_client);
        let own = pairs.flat_map(|pair| [&pair.cert_file, &pair.key_file]);
        own.chain(&self.trusted_ca_file).chain(&self.crl_file)
    }
}

/// The files with which a member proves its identity.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyPair {
    /// The certificate chain, in PEM format.
    pub cert_file: PathBuf,
    /// The private key of the first certificate, in PEM format.
    pub key_file: PathBuf,
}

/// The certificates that may connect, out of those that a trusted authority has signed.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub enum Allowed {
    /// Names are not checked.
    #[default]
    All,
    /// Certificates with one of these common names.
    Names(Vec<String>),
    /// Certificates that are valid for one of these hosts.
    Hosts(Vec<String>),
}

impl fmt::Display for Allowed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => write!(f, "all certificates are allowed"),
            Self::Names(names) => write!(f, "allowed are the common names {names:?}"),
            Self::Hosts(hosts) => write!(f, "allowed are the hosts {hosts:?}"),
        }
    }
}

/// Enabled versions and cipher suites.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Protocol {
    /// From `--tls-min-version` to `--tls-max-version`.
    pub versions: RangeInclusive<TlsVersion>,
    /// Enabled suites of TLS 1.2; `None` enables all. The suites of TLS 1.3 are always enabled.
    pub cipher_suites: Option<Vec<CipherSuite>>,
}

/// The versions that rustls supports.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum TlsVersion {
    /// RFC 5246.
    Tls12,
    /// RFC 8446.
    Tls13,
}

impl Default for Protocol {
    fn default() -> Self {
        Self { versions: TlsVersion::Tls12..=TlsVersion::Tls13, cipher_suites: None }
    }
}
