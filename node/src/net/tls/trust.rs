//! Verification of certificates in a handshake: which are trusted, and which of these may connect.

use super::{
    authorities::Authorities,
    error::CertificateRejection,
    names::{Hosts, common_name, describe},
    rules::Purpose,
};
use quorate_config::tls::Allowed;
use std::cell::RefCell;
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme,
    client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key},
    pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime},
    server::danger::{ClientCertVerified, ClientCertVerifier},
};
use webpki::RawPublicKeyEntity;
use x509_parser::parse_x509_certificate;

/// Verifies the certificates of clients or of servers.
#[derive(Debug)]
pub(super) struct Verifier {
    /// `None` accepts every server, and no client.
    authorities: Option<Authorities>,
    subjects: Vec<DistinguishedName>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Verifier {
    pub(super) fn new(authorities: Option<Authorities>, provider: &CryptoProvider) -> Self {
        let subjects = authorities.as_ref().map(Authorities::subjects).unwrap_or_default();
        Self { authorities, subjects, algorithms: provider.signature_verification_algorithms }
    }

    /// Checks that the other side has the private key of its certificate. The library gets only the public key,
    /// because it cannot read every certificate that [`Authorities`] accepts.
    fn verify_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
        is_tls13: bool,
    ) -> Result<HandshakeSignatureValid, Error> {
        let (_, parsed) = parse_x509_certificate(certificate).map_err(|_| CertificateError::BadEncoding)?;
        let key = SubjectPublicKeyInfoDer::from(parsed.public_key().raw);
        if is_tls13 {
            return verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms);
        }
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        let of_scheme = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = of_scheme.flat_map(|(_, all)| *all);
        let is_valid =
            algorithms.any(|algorithm| key.verify_signature(*algorithm, message, signed.signature()).is_ok());
        is_valid.then(HandshakeSignatureValid::assertion).ok_or(CertificateError::BadSignature.into())
    }
}

tokio::task_local! {
    /// Describes the client certificate that was rejected in the current handshake, because the errors of
    /// rustls do not.
    pub(super) static REJECTED_CERTIFICATE: RefCell<Option<String>>;
}

impl ClientCertVerifier for Verifier {
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.subjects
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let authorities = self.authorities.as_ref().ok_or(CertificateError::UnknownIssuer)?;
        let verified = authorities.verify(certificate, intermediates, Purpose::Client, now);
        verified.map(|()| ClientCertVerified::assertion()).inspect_err(|_| {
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
        self.algorithms.supported_schemes()
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let Some(authorities) = &self.authorities else { return Ok(ServerCertVerified::assertion()) };
        authorities.verify(certificate, intermediates, Purpose::Server, now)?;
        let hosts = Hosts::of(certificate);
        if !hosts.contains(&name.to_str()) {
            let presented = hosts.addresses.iter().map(ToString::to_string).chain(hosts.names).collect();
            return Err(
                CertificateError::NotValidForNameContext { expected: name.to_owned(), presented }.into()
            );
        }
        Ok(ServerCertVerified::assertion())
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
        self.algorithms.supported_schemes()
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
        (Allowed::Hosts(hosts), Some(own)) if hosts.iter().any(|host| Hosts::of(own).contains(host)) => {
            Ok(())
        }
        (_, Some(own)) => {
            Err(CertificateRejection::Name { certificate: describe(own), allowed: allowed.to_string() })
        }
    }
}
