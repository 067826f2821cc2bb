//! The trusted certificates, and the search for a chain that leads to one of them.
//!
//! The library webpki finds the chains, and [`rules`] judges them. webpki rejects some certificates for their form:
//! `openssl x509 -req` creates certificates of version 1, `openssl req -x509` marks each as one of an authority, and
//! some authorities mark their policies as critical. etcd accepts all of these. They are accepted here if a trusted
//! authority has signed them directly.

use super::{
    error::{Cause, TlsError},
    revocations::Serial,
    rules::{self, Purpose},
    supported::{unsupported_key, unsupported_signature},
};
use std::{cell::Cell, collections::BTreeSet, ptr};
use tokio_rustls::rustls::{
    CertificateError, DistinguishedName, Error,
    crypto::{CryptoProvider, WebPkiSupportedAlgorithms},
    pki_types::{CertificateDer, TrustAnchor, UnixTime},
};
use webpki::{
    EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeIdIter, VerifiedPath, anchor_from_trusted_cert,
};
use x509_parser::{certificate::X509Certificate, parse_x509_certificate};

#[derive(Debug)]
pub(super) struct Authorities {
    certificates: Vec<CertificateDer<'static>>,
    /// The same certificates in the same order, in the form that webpki needs.
    anchors: Vec<TrustAnchor<'static>>,
    revoked: BTreeSet<Serial>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Authorities {
    /// The certificates in a file. All must be readable, and at least one must have a supported key.
    pub(super) fn named(
        certificates: Vec<CertificateDer<'static>>,
        revoked: BTreeSet<Serial>,
        provider: &CryptoProvider,
    ) -> Result<Self, Cause> {
        let mut unsupported = Vec::new();
        for (index, certificate) in certificates.iter().enumerate() {
            let unreadable =
                |error: &dyn std::error::Error| format!("cannot read certificate {}: {error}", index + 1);
            anchor_from_trusted_cert(certificate).map_err(|error| unreadable(&error))?;
            let (_, parsed) = parse_x509_certificate(certificate).map_err(|error| unreadable(&error))?;
            unsupported.extend(unsupported_key(&parsed).map(|why| format!("the certificate {why}")));
        }
        if unsupported.len() == certificates.len() {
            return Err(TlsError::UnsupportedKeys(unsupported).into());
        }
        Ok(Self::new(certificates, revoked, provider))
    }

    /// Omits certificates that cannot be read.
    pub(super) fn new(
        certificates: Vec<CertificateDer<'static>>,
        revoked: BTreeSet<Serial>,
        provider: &CryptoProvider,
    ) -> Self {
        let with_anchor =
            |certificate| Some((anchor_from_trusted_cert(&certificate).ok()?.to_owned(), certificate));
        let (anchors, certificates) = certificates.into_iter().filter_map(with_anchor).unzip();
        Self { certificates, anchors, revoked, algorithms: provider.signature_verification_algorithms }
    }

    /// A client with several certificates chooses one by these names.
    pub(super) fn subjects(&self) -> Vec<DistinguishedName> {
        self.anchors.iter().map(|anchor| DistinguishedName::in_sequence(&anchor.subject)).collect()
    }

    /// Checks the certificates that the other side has presented, except for its host names.
    pub(super) fn verify(
        &self,
        own: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Result<(), Error> {
        if self.certificates.is_empty() {
            return Err(Error::General("this system has no CA certificates, and no file names any".into()));
        }
        let parsed = rules::parse(own)?;
        rules::check_own(&parsed, purpose, now)?;
        let others = intermediates.iter().map(|bytes| rules::parse(bytes)).collect::<Result<Vec<_>, _>>()?;
        let presented = || [&parsed].into_iter().chain(&others);
        if presented().any(|certificate| self.revoked.contains(certificate.raw_serial())) {
            return Err(CertificateError::Revoked.into());
        }
        if self.certificates.iter().any(|trusted| trusted == own) {
            return Ok(());
        }
        if let Some(why) = unsupported_signature(&parsed) {
            return Err(Error::General(format!("the certificate {why}")));
        }
        let judge = |authorities: &[&[u8]]| {
            let authorities =
                authorities.iter().map(|bytes| rules::parse(bytes)).collect::<Result<Vec<_>, _>>()?;
            rules::check_authorities(&parsed, &authorities, purpose, now)
        };
        let verified = match EndEntityCert::try_from(own) {
            Ok(own) if !parsed.is_ca() => self.find_chain(&own, intermediates, now, judge),
            Ok(_)
            | Err(webpki::Error::UnsupportedCertVersion | webpki::Error::UnsupportedCriticalExtension) => {
                self.find_signer(&parsed, !intermediates.is_empty(), judge)
            }
            Err(error) => Err(explain(error)),
        };
        verified.map_err(|error| {
            presented().find_map(|one| self.unsupported_issuer(one, &others)).unwrap_or(error)
        })
    }

    /// webpki would call the signature of such an issuer wrong.
    fn unsupported_issuer(
        &self,
        certificate: &X509Certificate<'_>,
        others: &[X509Certificate<'_>],
    ) -> Option<Error> {
        let name = certificate.issuer().as_raw();
        let trusted =
            self.anchors.iter().zip(&self.certificates).filter(|(anchor, _)| name.ends_with(&anchor.subject));
        let trusted: Vec<_> = trusted.filter_map(|(_, bytes)| rules::parse(bytes).ok()).collect();
        let mut issuers = trusted.iter().chain(others).filter(|issuer| issuer.subject().as_raw() == name);
        issuers.find_map(unsupported_key).map(|why| Error::General(format!("an authority {why}")))
    }

    /// Tries each chain until `judge` accepts its authorities.
    fn find_chain(
        &self,
        own: &EndEntityCert<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
        judge: impl Fn(&[&[u8]]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let objection = Cell::new(None);
        let check = |path: &VerifiedPath<'_>| {
            let trusted = self.anchors.iter().position(|anchor| ptr::eq(anchor, path.anchor()));
            let trusted = &self.certificates[trusted.ok_or(webpki::Error::UnknownIssuer)?];
            let below: Vec<_> = path.intermediate_certificates().map(webpki::Cert::der).collect();
            let authorities: Vec<&[u8]> =
                below.iter().map(|bytes| &bytes[..]).chain([&trusted[..]]).collect();
            judge(&authorities).map_err(|why| {
                objection.set(Some(why));
                webpki::Error::UnknownIssuer
            })
        };
        let algorithms = self.algorithms.all;
        match own.verify_for_usage(
            algorithms,
            &self.anchors,
            intermediates,
            now,
            AnyUsage,
            None,
            Some(&check),
        ) {
            Ok(_) => Ok(()),
            Err(error) => Err(objection.take().unwrap_or_else(|| explain(error))),
        }
    }

    /// For a certificate that webpki rejects for its form. Only webpki could check name constraints.
    fn find_signer(
        &self,
        own: &X509Certificate<'_>,
        has_intermediates: bool,
        judge: impl Fn(&[&[u8]]) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let unsupported = || {
            Error::General(
                "a certificate of version 1, with CA:TRUE or with critical policies is supported only if a trusted \
                 authority without name constraints has signed it directly"
                    .into(),
            )
        };
        let mut objection =
            if has_intermediates { unsupported() } else { CertificateError::UnknownIssuer.into() };
        for trusted in &self.certificates {
            let Ok((_, authority)) = parse_x509_certificate(trusted) else { continue };
            if self.has_signed(&authority, own) {
                objection = match judge(&[trusted]) {
                    Ok(()) if matches!(authority.name_constraints(), Ok(None)) => return Ok(()),
                    Ok(()) => unsupported(),
                    Err(why) => why,
                };
            }
        }
        Err(objection)
    }

    fn has_signed(&self, authority: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
        let key = &authority.public_key().subject_public_key.data;
        let (signed, signature) = (certificate.tbs_certificate.as_ref(), &certificate.signature_value.data);
        authority.subject().as_raw() == certificate.issuer().as_raw()
            && self
                .algorithms
                .all
                .iter()
                .any(|algorithm| algorithm.verify_signature(key, signed, signature).is_ok())
    }
}

/// Leaves the extended key usage to [`rules`], because webpki does not know `anyExtendedKeyUsage`.
struct AnyUsage;

impl ExtendedKeyUsageValidator for AnyUsage {
    fn validate(&self, _: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        Ok(())
    }
}

fn explain(error: webpki::Error) -> Error {
    use webpki::Error as Found;
    let why = match error {
        // With a wrong signature, the issuer has the name of a trusted authority, but another key.
        Found::UnknownIssuer | Found::InvalidSignatureForPublicKey => {
            return CertificateError::UnknownIssuer.into();
        }
        Found::CertExpired { .. } | Found::CertNotValidYet { .. } => {
            "an authority has expired or is not yet valid"
        }
        Found::EndEntityUsedAsCa => {
            "an intermediate certificate may not sign: its basic constraints lack CA:TRUE"
        }
        Found::NameConstraintViolation => {
            "an authority has name constraints that exclude the certificate, or that are not supported: only those \
             for host names and addresses are"
        }
        Found::UnsupportedCriticalExtension => {
            "an intermediate certificate has a critical extension that is not supported there, such as its policies: \
             add it to the trusted ones"
        }
        Found::UnsupportedSignatureAlgorithmContext(_)
        | Found::UnsupportedSignatureAlgorithmForPublicKeyContext(_) => {
            "a certificate is signed with SHA-1, or with RSA-PSS and a salt that is not as long as the hash"
        }
        other => return Error::General(format!("the chain of certificates is invalid: {other}")),
    };
    Error::General(why.into())
}

#[cfg(test)]
mod tests;
