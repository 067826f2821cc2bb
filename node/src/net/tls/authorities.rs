//! The trusted authorities, and rules for certificates that rustls rejects because of their form.
//!
//! `openssl x509 -req` creates certificates of version 1, and `openssl req -x509` marks every certificate as
//! one of an authority. The members of small clusters often share one certificate, and trust it directly.
//! etcd accepts all of these. They are accepted here if a trusted authority has signed them directly, or if
//! they are in the file of authorities. Their validity, purpose and revocation are checked as for other
//! certificates.

use super::error::TlsError;
use super::revocations::Identity;
use std::{collections::BTreeSet, sync::Arc};
use tokio_rustls::rustls::{
    CertificateError, DigitallySignedStruct, Error, RootCertStore,
    client::danger::HandshakeSignatureValid,
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key},
    pki_types::{CertificateDer, SubjectPublicKeyInfoDer, UnixTime},
    server::ParsedCertificate,
};
use x509_parser::{
    certificate::X509Certificate, extensions::ExtendedKeyUsage, parse_x509_certificate,
    public_key::PublicKey, time::ASN1Time, x509::X509Version,
};

/// RSA keys that rustls can verify.
const RSA_BITS: std::ops::RangeInclusive<usize> = 2_048..=8_192;
/// The curves P-256 and P-384.
const EC_BITS: [usize; 2] = [256, 384];

#[derive(Debug)]
pub(super) struct Authorities {
    certificates: Vec<CertificateDer<'static>>,
    /// The same certificates in the form that rustls needs.
    pub(super) roots: Arc<RootCertStore>,
    revoked: BTreeSet<Identity>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

/// The role in which the other side uses its certificate.
#[derive(Clone, Copy)]
pub(super) enum Purpose {
    Client,
    Server,
}

impl Authorities {
    /// The authorities in a file. All must be readable, and at least one must have a supported key.
    pub(super) fn named(
        certificates: Vec<CertificateDer<'static>>,
        revoked: BTreeSet<Identity>,
        provider: &CryptoProvider,
    ) -> Result<Self, TlsError> {
        let mut roots = RootCertStore::empty();
        certificates.iter().try_for_each(|certificate| roots.add(certificate.clone()))?;
        if let Some(unsupported) = certificates.iter().map(unsupported_key).collect::<Option<Vec<_>>>() {
            return Err(TlsError::UnsupportedKeys(unsupported));
        }
        Ok(Self { certificates, roots: roots.into(), revoked, ..Self::none(provider) })
    }

    /// Trusts nobody.
    pub(super) fn none(provider: &CryptoProvider) -> Self {
        let roots = RootCertStore::empty().into();
        let algorithms = provider.signature_verification_algorithms;
        Self { certificates: Vec::new(), roots, revoked: BTreeSet::new(), algorithms }
    }

    /// The authorities that the system trusts, without certificates that cannot be read.
    pub(super) fn of_system(revoked: BTreeSet<Identity>, provider: &CryptoProvider) -> Self {
        let certificates = rustls_native_certs::load_native_certs().certs;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates.iter().cloned());
        Self { certificates, roots: roots.into(), revoked, ..Self::none(provider) }
    }

    /// Checks a certificate that rustls has rejected with this error.
    pub(super) fn vouch_for(
        &self,
        certificate: &CertificateDer<'_>,
        purpose: Purpose,
        now: UnixTime,
        rejected: Error,
    ) -> Result<(), Error> {
        let Ok((_, parsed)) = parse_x509_certificate(certificate) else { return Err(rejected) };
        if parsed.version() != X509Version::V1 {
            // This fails for unknown critical extensions.
            ParsedCertificate::try_from(certificate)?;
            if !parsed.is_ca() {
                return Err(rejected);
            }
        }
        let now = i64::try_from(now.as_secs()).ok().and_then(|now| ASN1Time::from_timestamp(now).ok());
        if !now.is_some_and(|now| parsed.validity().is_valid_at(now)) {
            return Err(CertificateError::Expired.into());
        }
        let usage = parsed.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
        if !usage.is_none_or(|usage| purpose.is_served_by(usage.value)) {
            return Err(CertificateError::InvalidPurpose.into());
        }
        if self.revoked.contains(&(parsed.issuer().as_raw().to_vec(), parsed.raw_serial().to_vec())) {
            return Err(CertificateError::Revoked.into());
        }
        let is_signed = self
            .certificates
            .iter()
            .any(|authority| authority == certificate || self.has_signed(authority, &parsed));
        if is_signed { Ok(()) } else { Err(CertificateError::UnknownIssuer.into()) }
    }

    /// Authorities with name constraints are not accepted here, because only rustls checks these.
    fn has_signed(&self, authority: &CertificateDer<'_>, certificate: &X509Certificate<'_>) -> bool {
        parse_x509_certificate(authority).is_ok_and(|(_, authority)| {
            let key = &authority.public_key().subject_public_key.data;
            let signature = &certificate.signature_value.data;
            let signed = certificate.tbs_certificate.as_ref();
            authority.subject().as_raw() == certificate.issuer().as_raw()
                && matches!(authority.name_constraints(), Ok(None))
                && self
                    .algorithms
                    .all
                    .iter()
                    .any(|algorithm| algorithm.verify_signature(key, signed, signature).is_ok())
        })
    }

    /// Verifies the signature of a handshake for a certificate of version 1, which rustls cannot read.
    pub(super) fn verify_handshake(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
        is_tls13: bool,
        rejected: Error,
    ) -> Result<HandshakeSignatureValid, Error> {
        let parsed = parse_x509_certificate(certificate).map(|(_, parsed)| parsed);
        let Some(parsed) = parsed.ok().filter(|parsed| parsed.version() == X509Version::V1) else {
            return Err(rejected);
        };
        if is_tls13 {
            let key = SubjectPublicKeyInfoDer::from(parsed.public_key().raw);
            return verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms);
        }
        let key = &parsed.public_key().subject_public_key.data;
        let of_scheme = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
        let mut algorithms = of_scheme.flat_map(|(_, all)| *all);
        let is_valid =
            algorithms.any(|algorithm| algorithm.verify_signature(key, message, signed.signature()).is_ok());
        is_valid.then(HandshakeSignatureValid::assertion).ok_or(CertificateError::BadSignature.into())
    }
}

impl Purpose {
    const fn is_served_by(self, usage: &ExtendedKeyUsage<'_>) -> bool {
        usage.any
            || match self {
                Self::Client => usage.client_auth,
                Self::Server => usage.server_auth,
            }
    }
}

/// If the key of a certificate is not supported, returns an error that lists the supported keys.
pub(super) fn unsupported_key(certificate: &CertificateDer<'_>) -> Option<String> {
    let (_, parsed) = parse_x509_certificate(certificate).ok()?;
    let key = match parsed.public_key().parsed().ok()? {
        PublicKey::RSA(key) if !RSA_BITS.contains(&key.key_size()) => {
            format!("an RSA key of {} bits", key.key_size())
        }
        PublicKey::EC(key) if !EC_BITS.contains(&key.key_size()) => {
            "an EC key on a curve other than P-256 and P-384".to_owned()
        }
        _ => return None,
    };
    Some(format!(
        "the certificate has {key}, which is not supported: use EC on P-256 or P-384, Ed25519, or \
         RSA with 2048 to 4096 bits"
    ))
}

#[cfg(test)]
mod tests;
