//! The configurations of rustls that follow from the TLS settings of a member.

use super::{
    authorities::Authorities,
    error::{TlsError, in_file},
    files::{Files, chain},
    names::describe_parsed,
    revocations,
    rules::{Purpose, objection_to_authority},
    supported::unsupported_key,
    trust::{Verifier, check_allowed},
};
use quorate_config::tls::{KeyPair, Protocol, TlsSettings, TlsVersion};
use quorate_web::pem_file::PemFile;
use std::{collections::BTreeSet, path::PathBuf, sync::Arc};
use tokio_rustls::rustls::{
    ClientConfig, ServerConfig, SupportedProtocolVersion,
    client::Resumption,
    crypto::{CryptoProvider, aws_lc_rs},
    pki_types::{CertificateDer, UnixTime},
    server::NoServerSessionStorage,
    sign::{CertifiedKey, SingleCertAndKey},
    version,
};
use x509_parser::parse_x509_certificate;

fn provider(protocol: &Protocol) -> Arc<CryptoProvider> {
    let mut provider = cryptography();
    if let Some(suites) = &protocol.cipher_suites {
        provider.cipher_suites.retain(|suite| suite.tls13().is_some() || suites.contains(&suite.suite()));
    }
    Arc::new(provider)
}

fn versions(protocol: &Protocol) -> Vec<&'static SupportedProtocolVersion> {
    let all = [(TlsVersion::Tls12, &version::TLS12), (TlsVersion::Tls13, &version::TLS13)];
    all.into_iter()
        .filter_map(|(name, version)| protocol.versions.contains(&name).then_some(version))
        .collect()
}

/// The algorithms of all TLS connections.
pub fn cryptography() -> CryptoProvider {
    aws_lc_rs::default_provider()
}

fn authorities(
    settings: &TlsSettings,
    files: &Files,
    provider: &CryptoProvider,
) -> Result<Authorities, TlsError> {
    let revoked =
        settings.crl_file.as_ref().map_or(Ok(BTreeSet::new()), |file| revocations::serials(files, file))?;
    let Some(file) = &settings.trusted_ca_file else {
        return Ok(Authorities::new(rustls_native_certs::load_native_certs().certs, revoked, provider));
    };
    let certificates = files.certificates(file)?;
    let skipped = PemFile::new(files.bytes(file)).skipped;
    if skipped > 0 {
        tracing::warn!(
            target: "quorate", path = %file.display(), skipped,
            "skipped trusted certificates that are cut off, damaged, indented or commented out"
        );
    }
    Authorities::named(certificates, revoked, provider).map_err(|error| in_file(file, error))
}

/// Reads the files as a start would, if there is a certificate.
///
/// # Errors
/// A file that cannot be used, with the reason.
pub fn check_files(settings: &TlsSettings) -> Result<(), String> {
    let build = || server_config(settings, &Files::read(settings.files())?).map(drop);
    if settings.own.is_some() { build().map_err(|error| crate::full_text(&error)) } else { Ok(()) }
}

/// Verifies the certificate chain of a client as a handshake would.
///
/// # Errors
/// The reason for the rejection.
pub fn check_client(settings: &TlsSettings, chain: &[CertificateDer<'_>]) -> Result<(), TlsError> {
    let Some((own, intermediates)) = chain.split_first().filter(|_| settings.client_cert_auth) else {
        return Ok(());
    };
    authorities(settings, &Files::read(settings.files())?, &cryptography())?
        .verify(own, intermediates, Purpose::Client, UnixTime::now())
        .map_err(|error| super::explain(std::io::Error::other(error), None))?;
    Ok(check_allowed(&settings.allowed, Some(chain))?)
}

/// A trusted certificate that vouches for no client, with the reason.
#[derive(Debug)]
pub struct IdleAuthority {
    /// A sentence for the operator.
    pub why: String,
    /// Whether etcd may accept its clients.
    pub is_unsupported: bool,
}

/// A member starts in spite of these. [`check_files`] reports a file that cannot be read.
#[must_use]
pub fn idle_authorities(settings: &TlsSettings) -> Vec<IdleAuthority> {
    let trusted = settings.trusted_ca_file.as_ref().and_then(|file| chain(file).ok()).unwrap_or_default();
    let idle = trusted.iter().filter_map(|bytes| {
        let (_, authority) = parse_x509_certificate(bytes).ok()?;
        let why = objection_to_authority(&authority, 0, Purpose::Client, UnixTime::now())?;
        let is_unsupported = unsupported_key(&authority).is_some_and(|key| key == why);
        Some(IdleAuthority { why: format!("{} {why}", describe_parsed(&authority)), is_unsupported })
    });
    idle.collect()
}

pub(super) fn server_config(settings: &TlsSettings, files: &Files) -> Result<ServerConfig, TlsError> {
    let own = settings.own.as_ref().ok_or(TlsError::NotConfigured)?;
    let provider = provider(&settings.protocol);
    settings.own_as_client.as_ref().map(|pair| certified(pair, files, &provider)).transpose()?;
    let authorities =
        settings.client_cert_auth.then(|| authorities(settings, files, &provider)).transpose()?;
    let certified = certified(own, files, &provider)?;
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&versions(&settings.protocol))?;
    let builder = match authorities {
        Some(_) => builder.with_client_cert_verifier(Arc::new(Verifier::new(authorities, &provider))),
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(certified);
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

pub(super) fn client_config(settings: &TlsSettings, files: &Files) -> Result<ClientConfig, TlsError> {
    let provider = provider(&settings.protocol);
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&versions(&settings.protocol))?;
    let authorities =
        (!settings.accepts_any_server).then(|| authorities(settings, files, &provider)).transpose()?;
    let builder =
        builder.dangerous().with_custom_certificate_verifier(Arc::new(Verifier::new(authorities, &provider)));
    let mut config = match settings.own_as_client.as_ref().or(settings.own.as_ref()) {
        Some(own) => builder.with_client_cert_resolver(certified(own, files, &provider)?),
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Ok(config)
}

/// Does not check that rustls would accept the certificate: only the other side verifies it.
fn certified(
    pair: &KeyPair,
    files: &Files,
    provider: &CryptoProvider,
) -> Result<Arc<SingleCertAndKey>, TlsError> {
    let KeyPair { cert_file, key_file } = pair;
    let (chain, key) = files.key_pair(pair)?;
    let (_, parsed) = parse_x509_certificate(&chain[0])
        .map_err(|error| TlsError::InvalidCertificate(cert_file.clone(), error.into()))?;
    let unusable =
        |why| TlsError::UnusableKey { key_file: key_file.clone(), cert_file: cert_file.clone(), why };
    if let Some(why) = unsupported_key(&parsed) {
        return Err(unusable(format!("the certificate {why}")));
    }
    let key = provider.key_provider.load_private_key(key).map_err(|_| {
        unusable(
            "the private key is damaged, belongs to another certificate, or has more than two primes".into(),
        )
    })?;
    if key.public_key().is_some_and(|public| *public != *parsed.public_key().raw) {
        return Err(TlsError::KeyMismatch { cert_file: cert_file.clone(), key_file: key_file.clone() });
    }
    Ok(Arc::new(CertifiedKey::new(chain, key).into()))
}

/// For a client without a certificate. It trusts the authorities in a file or, without a file, those of the system.
///
/// # Errors
/// A file that cannot be used.
pub fn client_trusting(trusted_ca_file: Option<PathBuf>) -> Result<ClientConfig, TlsError> {
    let settings = TlsSettings { trusted_ca_file, ..TlsSettings::default() };
    client_config(&settings, &Files::read(settings.files())?)
}
