//! The configurations of rustls that follow from the TLS settings of a member.

use super::{
    authorities::{Authorities, unsupported_key},
    error::{TlsError, in_file},
    files::{Files, chain},
    revocations,
    trust::{ClientVerifier, ServerVerifier, check_allowed, describe},
};
use quorate_config::tls::{KeyPair, Protocol, TlsSettings, TlsVersion};
use std::{collections::BTreeSet, path::PathBuf, sync::Arc};
use tokio_rustls::rustls::{
    ClientConfig, ServerConfig, SupportedProtocolVersion,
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
#[expect(deprecated, reason = "it lacks post-quantum key exchange, which is known")]
pub fn cryptography() -> CryptoProvider {
    ring::default_provider()
}

fn authorities(
    settings: &TlsSettings,
    files: &Files,
    provider: &CryptoProvider,
) -> Result<Authorities, TlsError> {
    let revoked = settings
        .crl_file
        .as_ref()
        .map_or(Ok(BTreeSet::new()), |file| revocations::identities(files, file))?;
    let Some(file) = &settings.trusted_ca_file else { return Ok(Authorities::of_system(revoked, provider)) };
    Authorities::named(files.certificates(file)?, revoked, provider).map_err(|error| in_file(file, error))
}

fn revoked(
    settings: &TlsSettings,
    files: &Files,
) -> Result<Vec<CertificateRevocationListDer<'static>>, TlsError> {
    settings.crl_file.as_ref().map_or(Ok(Vec::new()), |file| files.revoked(file))
}

fn client_verifier(
    settings: &TlsSettings,
    files: &Files,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    if !settings.client_cert_auth {
        return Ok(WebPkiClientVerifier::no_client_auth());
    }
    let authorities = authorities(settings, files, provider)?;
    let strict =
        WebPkiClientVerifier::builder_with_provider(Arc::clone(&authorities.roots), Arc::clone(provider));
    let strict = strict.with_crls(revoked(settings, files)?).allow_unknown_revocation_status().build();
    Ok(Arc::new(ClientVerifier { strict: strict.map_err(TlsError::ClientVerifier)?, authorities }))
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
    client_verifier(settings, &Files::read(settings.files())?, &provider(&settings.protocol))?
        .verify_client_cert(own, intermediates, UnixTime::now())
        .map_err(|error| super::explain(std::io::Error::other(error), None))?;
    Ok(check_allowed(&settings.allowed, Some(chain))?)
}

/// A member starts if one trusted authority has a supported key. This requires it of all.
///
/// # Errors
/// The first authority with an unsupported key.
pub fn check_authorities(settings: &TlsSettings) -> Result<(), TlsError> {
    let authorities = settings.trusted_ca_file.as_ref().map(chain).transpose()?.unwrap_or_default();
    let objection = |authority| Some(format!("{}: {}", describe(authority), unsupported_key(authority)?));
    authorities.iter().find_map(objection).map_or(Ok(()), |key| Err(TlsError::UnsupportedKeys(vec![key])))
}

pub(super) fn server_config(settings: &TlsSettings, files: &Files) -> Result<ServerConfig, TlsError> {
    let own = settings.own.as_ref().ok_or(TlsError::NotConfigured)?;
    let provider = provider(&settings.protocol);
    settings.own_as_client.as_ref().map(|pair| certified(pair, files, &provider)).transpose()?;
    let verifier = client_verifier(settings, files, &provider)?;
    let certified = certified(own, files, &provider)?;
    let builder = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&versions(&settings.protocol))?;
    let mut config = builder.with_client_cert_verifier(verifier).with_cert_resolver(certified);
    config.alpn_protocols = PROTOCOLS.map(<[u8]>::to_vec).into();
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(config)
}

fn member_verifier(
    settings: &TlsSettings,
    files: &Files,
    provider: &Arc<CryptoProvider>,
) -> Result<Arc<dyn ServerCertVerifier>, TlsError> {
    if settings.accepts_any_server {
        return Ok(Arc::new(ServerVerifier { strict: None, authorities: Authorities::none(provider) }));
    }
    let authorities = authorities(settings, files, provider)?;
    let strict =
        WebPkiServerVerifier::builder_with_provider(Arc::clone(&authorities.roots), Arc::clone(provider));
    let strict = strict.with_crls(revoked(settings, files)?).allow_unknown_revocation_status().build();
    let strict = strict.map_err(TlsError::ServerVerifier)?;
    Ok(Arc::new(ServerVerifier { strict: Some(strict), authorities }))
}

pub(super) fn client_config(settings: &TlsSettings, files: &Files) -> Result<ClientConfig, TlsError> {
    let provider = provider(&settings.protocol);
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&versions(&settings.protocol))?;
    let builder =
        builder.dangerous().with_custom_certificate_verifier(member_verifier(settings, files, &provider)?);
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
    member_verifier(&settings, &Files::read(settings.files())?, &provider(&settings.protocol))
}
