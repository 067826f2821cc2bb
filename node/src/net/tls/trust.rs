//! Verification of certificates: which are trusted, and which of these may connect.

use super::authorities::{Authorities, Purpose, unsupported_key};
use super::error::CertificateRejection;
use quorate_config::tls::Allowed;
use std::{cell::RefCell, sync::Arc};
use tokio_rustls::rustls::{
    DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    crypto::{verify_tls12_signature, verify_tls13_signature},
    pki_types::{CertificateDer, ServerName, UnixTime},
    server::{
        ParsedCertificate,
        danger::{ClientCertVerified, ClientCertVerifier},
    },
};
use x509_parser::parse_x509_certificate;

/// Verifies certificates by the rules of rustls, and the certificates that rustls rejects by the rules of
/// [`Authorities`].
#[derive(Debug)]
pub(super) struct Verifier<S> {
    pub(super) strict: S,
    pub(super) authorities: Authorities,
}

/// Verifies the certificates of clients.
pub(super) type ClientVerifier = Verifier<Arc<dyn ClientCertVerifier>>;
/// Verifies the certificates of servers. `None` accepts all certificates.
pub(super) type ServerVerifier = Verifier<Option<Arc<WebPkiServerVerifier>>>;

impl<S> Verifier<S> {
    /// Checks that the other side has the private key of its certificate.
    fn verify_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
        is_tls13: bool,
    ) -> Result<HandshakeSignatureValid, Error> {
        let verify = if is_tls13 { verify_tls13_signature } else { verify_tls12_signature };
        let verified = verify(message, certificate, signed, &self.authorities.algorithms);
        verified.or_else(|rejected| {
            self.authorities.verify_handshake(message, certificate, signed, is_tls13, rejected)
        })
    }
}

tokio::task_local! {
    /// Describes the client certificate that was rejected in the current handshake, because the errors of
    /// rustls do not.
    pub(super) static REJECTED_CERTIFICATE: RefCell<Option<String>>;
}

impl ClientCertVerifier for ClientVerifier {
    fn offer_client_auth(&self) -> bool {
        self.strict.offer_client_auth()
    }

    fn client_auth_mandatory(&self) -> bool {
        self.strict.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.strict.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let verified = match unsupported_key(certificate) {
            Some(why) => Err(Error::General(why)),
            None => self.strict.verify_client_cert(certificate, intermediates, now).or_else(|rejected| {
                self.authorities.vouch_for(certificate, Purpose::Client, now, rejected)?;
                Ok(ClientCertVerified::assertion())
            }),
        };
        verified.inspect_err(|_| {
            // The value exists only during a handshake of an `Acceptor`.
            let _ = REJECTED_CERTIFICATE.try_with(|rejected| rejected.replace(Some(describe(certificate))));
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_signature(message, certificate, signed, false)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_signature(message, certificate, signed, true)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.authorities.algorithms.supported_schemes()
    }
}

impl ServerCertVerifier for ServerVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(strict) = &self.strict else { return Ok(ServerCertVerified::assertion()) };
        strict.verify_server_cert(certificate, intermediates, name, ocsp, now).or_else(|rejected| {
            self.authorities.vouch_for(certificate, Purpose::Server, now, rejected)?;
            // This rejects certificates of version 1, which contain no host names.
            verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
            Ok(ServerCertVerified::assertion())
        })
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_signature(message, certificate, signed, false)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.verify_signature(message, certificate, signed, true)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.authorities.algorithms.supported_schemes()
    }
}

/// Checks the certificate chain of the other side, which begins with its own certificate.
pub(super) fn check_allowed(
    allowed: &Allowed,
    presented: Option<&[CertificateDer<'_>]>,
) -> Result<(), CertificateRejection> {
    match (allowed, presented.and_then(<[_]>::first)) {
        (Allowed::All, _) => Ok(()),
        (_, None) => Err(CertificateRejection::Missing { allowed: allowed.to_string() }),
        (Allowed::Names(names), Some(own)) if common_name(own).is_some_and(|cn| names.contains(&cn)) => {
            Ok(())
        }
        (Allowed::Hosts(hosts), Some(own)) if hosts.iter().any(|host| is_for(own, host)) => Ok(()),
        (_, Some(own)) => {
            Err(CertificateRejection::Name { certificate: describe(own), allowed: allowed.to_string() })
        }
    }
}

/// The common name (CN) of the certificate's subject. If there are several, the last one counts, as in Go.
#[must_use]
pub fn common_name(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, certificate) = parse_x509_certificate(certificate).ok()?;
    let name = certificate.subject().iter_common_name().last()?.as_str().ok()?.to_owned();
    Some(name)
}

/// Characters of each field of an untrusted certificate that are logged. Real names and serial numbers are
/// much shorter.
pub(crate) const DESCRIBED_CHARS_MAX: usize = 200;

/// A description for logs and errors.
pub(super) fn describe(certificate: &CertificateDer<'_>) -> String {
    let short = |text: String| text.chars().take(DESCRIBED_CHARS_MAX).collect::<String>();
    match parse_x509_certificate(certificate) {
        Ok((_, certificate)) => {
            let subject = short(certificate.subject().to_string());
            let issuer = short(certificate.issuer().to_string());
            let serial = short(certificate.raw_serial_as_string());
            format!("certificate {serial} of {subject:?}, issued by {issuer:?}")
        }
        Err(error) => format!("a certificate that cannot be read ({error})"),
    }
}

pub(super) fn is_for(certificate: &CertificateDer<'_>, host: &str) -> bool {
    let Ok(name) = ServerName::try_from(host) else { return false };
    ParsedCertificate::try_from(certificate).is_ok_and(|parsed| verify_server_name(&parsed, &name).is_ok())
}
