//! The TLS settings of a member, and the configurations of rustls that follow from them.

use super::{
    authorities::{Authorities, unsupported_key},
    error::{TlsError, in_file},
    files::{Files, KeyPair, chain},
    revocations,
    trust::{Allowed, ClientVerifier, ServerVerifier, describe},
};
use std::{collections::BTreeSet, ops::RangeInclusive, path::PathBuf, sync::Arc};
use tokio_rustls::rustls::{
    CipherSuite, ClientConfig, ServerConfig, SupportedCipherSuite, SupportedProtocolVersion,
    client::{Resumption, WebPkiServerVerifier, danger::ServerCertVerifier},
    crypto::{CryptoProvider, ring},
    pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime},
    server::{NoServerSessionStorage, WebPkiClientVerifier, danger::ClientCertVerifier},
    sign::{CertifiedKey, SingleCertAndKey},
    version,
};
use x509_parser::parse_x509_certificate;

/// In order of preference. A client that offers both gets HTTP/1.1, because HTTP/2 serves gRPC only.
const PROTOCOLS: [&[u8]; 2] = [b"http/1.1", b"h2"];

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

impl Protocol {
    fn provider(&self) -> Arc<CryptoProvider> {
        let mut provider = cryptography();
        if let Some(suites) = &self.cipher_suites {
            provider.cipher_suites.retain(|suite| suite.tls13().is_some() || suites.contains(&suite.suite()));
        }
        Arc::new(provider)
    }

    fn versions(&self) -> Vec<&'static SupportedProtocolVersion> {
        let all = [(TlsVersion::Tls12, &version::TLS12), (TlsVersion::Tls13, &version::TLS13)];
        all.into_iter()
            .filter_map(|(name, version)| self.versions.contains(&name).then_some(version))
            .collect()
    }
}

#[expect(deprecated, reason = "it lacks post-quantum key exchange, which is known")]
pub(super) fn cryptography() -> CryptoProvider {
    ring::default_provider()
}

/// The supported TLS 1.2 suite of this name. The names are those of Go.
#[must_use]
pub fn cipher_suite(name: &str) -> Option<CipherSuite> {
    let of_tls12 = ring::ALL_CIPHER_SUITES.iter().filter(|suite| suite.tls13().is_none());
    of_tls12.map(SupportedCipherSuite::suite).find(|suite| suite.as_str() == Some(name))
}

impl TlsSettings {
    pub(super) fn files(&self) -> impl Iterator<Item = &PathBuf> {
        let pairs = self.own.iter().chain(&self.own_as_client);
        let own = pairs.flat_map(|pair| [&pair.cert_file, &pair.key_file]);
        own.chain(&self.trusted_ca_file).chain(&self.crl_file)
    }

    fn authorities(&self, files: &Files, provider: &CryptoProvider) -> Result<Authorities, TlsError> {
        let revoked = self
            .crl_file
            .as_ref()
            .map_or(Ok(BTreeSet::new()), |file| revocations::identities(files, file))?;
        let Some(file) = &self.trusted_ca_file else { return Ok(Authorities::of_system(revoked, provider)) };
        Authorities::named(files.certificates(file)?, revoked, provider).map_err(|error| in_file(file, error))
    }

    fn revoked(&self, files: &Files) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
        self.crl_file.as_ref().map_or(Ok(Vec::new()), |file| files.revoked(file))
    }

    fn client_verifier(
        &self,
        files: &Files,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
        if !self.client_cert_auth {
            return Ok(WebPkiClientVerifier::no_client_auth());
        }
        let authorities = self.authorities(files, provider)?;
        let strict =
            WebPkiClientVerifier::builder_with_provider(Arc::clone(&authorities.roots), Arc::clone(provider));
        let strict = strict.with_crls(self.revoked(files)?).allow_unknown_revocation_status().build();
        Ok(Arc::new(ClientVerifier { strict: strict.map_err(TlsError::ClientVerifier)?, authorities }))
    }

    /// Reads the files as a start would, if there is a certificate.
    ///
    /// # Errors
    /// A file that cannot be used, with the reason.
    pub fn check(&self) -> Result<(), String> {
        let build = || self.server_config(&Files::read(self.files())?).map(drop);
        if self.own.is_some() { build().map_err(|error| crate::full_text(&error)) } else { Ok(()) }
    }

    /// Verifies the certificate chain of a client as a handshake would.
    ///
    /// # Errors
    /// The reason for the rejection.
    pub fn check_client(&self, chain: &[CertificateDer<'_>]) -> Result<(), TlsError> {
        let Some((own, intermediates)) = chain.split_first().filter(|_| self.client_cert_auth) else {
            return Ok(());
        };
        self.client_verifier(&Files::read(self.files())?, &self.protocol.provider())?
            .verify_client_cert(own, intermediates, UnixTime::now())
            .map_err(|error| super::explain(std::io::Error::other(error), None))?;
        Ok(self.allowed.check(Some(chain))?)
    }

    /// A member starts if one trusted authority has a supported key. This requires it of all.
    ///
    /// # Errors
    /// The first authority with an unsupported key.
    pub fn check_authorities(&self) -> Result<(), TlsError> {
        let authorities = self.trusted_ca_file.as_ref().map(chain).transpose()?.unwrap_or_default();
        let objection = |authority| Some(format!("{}: {}", describe(authority), unsupported_key(authority)?));
        authorities.iter().find_map(objection).map_or(Ok(()), |key| Err(TlsError::UnsupportedKeys(vec![key])))
    }

    pub(super) fn server_config(&self, files: &Files) -> Result<ServerConfig, TlsError> {
        let own = self.own.as_ref().ok_or(TlsError::NotConfigured)?;
        let provider = self.protocol.provider();
        self.own_as_client.as_ref().map(|pair| pair.certified(files, &provider)).transpose()?;
        let verifier = self.client_verifier(files, &provider)?;
        let certified = own.certified(files, &provider)?;
        let builder = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&self.protocol.versions())?;
        let mut config = builder.with_client_cert_verifier(verifier).with_cert_resolver(certified);
        config.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).into();
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        Ok(config)
    }

    fn server_verifier(
        &self,
        files: &Files,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
        if self.accepts_any_server {
            return Ok(Arc::new(ServerVerifier { strict: None, authorities: Authorities::none(provider) }));
        }
        let authorities = self.authorities(files, provider)?;
        let strict =
            WebPkiServerVerifier::builder_with_provider(Arc::clone(&authorities.roots), Arc::clone(provider));
        let strict = strict.with_crls(self.revoked(files)?).allow_unknown_revocation_status().build();
        let strict = strict.map_err(TlsError::ServerVerifier)?;
        Ok(Arc::new(ServerVerifier { strict: Some(strict), authorities }))
    }

    pub(super) fn client_config(&self, files: &Files) -> Result<ClientConfig, TlsError> {
        let provider = self.protocol.provider();
        let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&self.protocol.versions())?;
        let builder =
            builder.dangerous().with_custom_certificate_verifier(self.server_verifier(files, &provider)?);
        let mut config = match self.own_as_client.as_ref().or(self.own.as_ref()) {
            Some(own) => builder.with_client_cert_resolver(own.certified(files, &provider)?),
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        Ok(config)
    }
}

impl KeyPair {
    /// Does not check that rustls would accept the certificate: only the other side verifies it.
    fn certified(&self, files: &Files, provider: &CryptoProvider) -> Result<Arc<SingleCertAndKey>, TlsError> {
        let Self { cert_file, key_file } = self;
        let (chain, key) = files.key_pair(self)?;
        let key = provider.key_provider.load_private_key(key).map_err(|error| {
            let why = unsupported_key(&chain[0])
                .unwrap_or_else(|| format!("{error} (an RSA key has 4096 bits at most)"));
            TlsError::UnusableKey { key_file: key_file.clone(), cert_file: cert_file.clone(), why }
        })?;
        let (_, parsed) = parse_x509_certificate(&chain[0])
            .map_err(|error| TlsError::InvalidCertificate(cert_file.clone(), error.into()))?;
        if key.public_key().is_some_and(|public| *public != *parsed.public_key().raw) {
            return Err(TlsError::KeyMismatch { cert_file: cert_file.clone(), key_file: key_file.clone() });
        }
        Ok(Arc::new(CertifiedKey::new(chain, key).into()))
    }
}

/// Verifies the certificates of members for a client. It trusts the authorities in a file or, without a file,
/// those of the system.
///
/// # Errors
/// A file that cannot be used.
pub fn server_verifier(
    trusted_ca_file: Option<PathBuf>,
    accepts_any_server: bool,
) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
    let settings = TlsSettings { trusted_ca_file, accepts_any_server, ..TlsSettings::default() };
    settings.server_verifier(&Files::read(settings.files())?, &settings.protocol.provider())
}
