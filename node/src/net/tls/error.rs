//! Errors of TLS.

use std::{io, net::IpAddr, path::PathBuf};
use tokio_rustls::rustls::{self, pki_types::pem, server::VerifierBuilderError};

/// Ends an error about an unsupported key.
const NEW_KEY: &str = "Create a new key, and let your CA sign the request: openssl req -newkey ec -pkeyopt \
     ec_paramgen_curve:P-256 -nodes -subj /CN=NAME -addext subjectAltName=DNS:NAME,IP:ADDRESS -keyout \
     key.pem -out request.pem";

/// An error of one of the libraries that parse or generate certificates.
pub(super) type Cause = Box<dyn std::error::Error + Send + Sync>;

/// Certificates, keys or revocation lists cannot be used.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the error texts describe the variants")]
pub enum TlsError {
    #[error("cannot read {0}")]
    Read(PathBuf, #[source] io::Error),
    #[error("{0}")]
    Content(PathBuf, #[source] Cause),
    #[error("{0} contains no certificate in PEM format")]
    NoCertificate(PathBuf),
    #[error("the private key in {0} is encrypted; decrypt it: openssl pkey -in {0} -out NEW_FILE")]
    EncryptedKey(PathBuf),
    #[error("{0} contains no private key in PEM format")]
    NoKey(PathBuf, #[source] pem::Error),
    #[error("{}", .0.join("; "))]
    UnsupportedKeys(Vec<String>),
    #[error("cannot copy {0}")]
    Copy(PathBuf, #[source] io::Error),
    #[error("cannot generate a certificate in {0}")]
    Generate(PathBuf, #[source] Cause),
    #[error("cannot verify client certificates")]
    ClientVerifier(#[source] VerifierBuilderError),
    #[error("cannot verify the certificates of members")]
    ServerVerifier(#[source] VerifierBuilderError),
    #[error("no certificate is configured")]
    NotConfigured,
    #[error("cannot use {key_file} and {cert_file}: {why}. {NEW_KEY}")]
    UnusableKey { key_file: PathBuf, cert_file: PathBuf, why: String },
    #[error("cannot read the certificate in {0}")]
    InvalidCertificate(PathBuf, #[source] Cause),
    #[error("{cert_file} and {key_file} do not match: the certificate belongs to another private key")]
    KeyMismatch { cert_file: PathBuf, key_file: PathBuf },
    #[error(transparent)]
    Rejected(#[from] CertificateRejection),
    #[error(transparent)]
    Rustls(#[from] rustls::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
}

pub(super) fn in_file(path: impl Into<PathBuf>, cause: impl Into<Cause>) -> TlsError {
    TlsError::Content(path.into(), cause.into())
}

/// The handshake has succeeded, but the flags do not allow the certificate of the other side.
#[derive(Clone, Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the error texts describe the variants")]
pub enum CertificateRejection {
    #[error(
        "{certificate} is not valid for {address}, the address of the connection (see \
         --peer-skip-client-san-verification)"
    )]
    Address { certificate: String, address: IpAddr },
    #[error("no certificate was presented, {allowed}")]
    Missing { allowed: String },
    #[error("client certificate authentication failed: {certificate}, {allowed}")]
    Name { certificate: String, allowed: String },
}
