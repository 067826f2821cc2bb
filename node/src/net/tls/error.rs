//! Errors of TLS.

use std::{io, net::IpAddr, path::PathBuf};
use tokio_rustls::rustls;

/// Ends an error about an unsupported key.
const NEW_KEY: &str = "Create a new key, and let your CA sign the request: openssl req -newkey ec -pkeyopt \
     ec_paramgen_curve:P-256 -nodes -subj /CN=NAME -addext subjectAltName=DNS:NAME,IP:ADDRESS -keyout \
     key.pem -out request.pem";

/// An error of one of the libraries that parse or generate certificates.
pub(super) type Cause = Box<dyn std::error::Error + Send + Sync>;

/// Certificates, keys or revocation lists cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// The system cannot read this file.
    #[error("cannot read {0}")]
    Read(PathBuf, #[source] io::Error),
    /// This file was read, but its content is invalid.
    #[error("{0}")]
    Content(PathBuf, #[source] Cause),
    /// This file lacks a kind of section. The last text names its content, and the next step.
    #[error("{0} contains no {1} in PEM format: {2}")]
    Missing(PathBuf, &'static str, String),
    /// One text for each certificate whose type of key is not supported.
    #[error("{}", .0.join("; "))]
    UnsupportedKeys(Vec<String>),
    /// No self-signed certificate can be created in this directory.
    #[error("cannot generate a certificate in {0}")]
    Generate(PathBuf, #[source] Cause),
    /// A listener needs TLS, but the flags name no certificate.
    #[error("no certificate is configured")]
    NotConfigured,
    /// The private key is well-formed, but cannot be used.
    #[error("cannot use {key_file} and {cert_file}: {why}. {NEW_KEY}")]
    UnusableKey {
        /// The file with the private key.
        key_file: PathBuf,
        /// The file with the certificate chain.
        cert_file: PathBuf,
        /// The reason, for the operator.
        why: String,
    },
    /// The certificate in this file cannot be parsed.
    #[error("cannot read the certificate in {0}")]
    InvalidCertificate(PathBuf, #[source] Cause),
    /// The public key in the certificate is not that of the private key.
    #[error("{cert_file} and {key_file} do not match: the certificate belongs to another private key")]
    KeyMismatch {
        /// The file with the certificate chain.
        cert_file: PathBuf,
        /// The file with the private key.
        key_file: PathBuf,
    },
    /// The flags do not allow the other side.
    #[error(transparent)]
    Rejected(#[from] CertificateRejection),
    /// Any other error of the TLS library.
    #[error(transparent)]
    Rustls(#[from] rustls::Error),
    /// Any other error of the system.
    #[error(transparent)]
    Io(#[from] io::Error),
}

pub(super) fn in_file(path: impl Into<PathBuf>, cause: impl Into<Cause>) -> TlsError {
    TlsError::Content(path.into(), cause.into())
}

/// The handshake has succeeded, but the flags do not allow the certificate of the other side.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CertificateRejection {
    /// No name or address in the certificate matches the source of the connection.
    #[error(
        "{certificate} is not valid for {address}, the address of the connection (see \
         --peer-skip-client-san-verification)"
    )]
    Address {
        /// A description of the certificate, for the operator.
        certificate: String,
        /// The source of the connection.
        address: IpAddr,
    },
    /// The certificate may be that of an application.
    #[error(
        "{certificate} names no host or address, so it may belong to an application. Add the member's address to \
         it, or accept every such certificate with --peer-skip-client-san-verification"
    )]
    NoHost {
        /// A description of the certificate, for the operator.
        certificate: String,
    },
    /// The flags allow only certain names, and the other side has no certificate.
    #[error("no certificate was presented, {allowed}")]
    Missing {
        /// A description of the names that the flags allow.
        allowed: String,
    },
    /// The other side would bypass the certificates that clients need.
    #[error(
        "clients need a certificate, so a member on another machine needs one, too. Use https:// peer URLs with \
         --peer-trusted-ca-file, or set --peers-without-certificates if only members can reach the peer port"
    )]
    Remote,
    /// The certificate has none of the allowed names.
    #[error("client certificate authentication failed: {certificate}, {allowed}")]
    Name {
        /// A description of the certificate, for the operator.
        certificate: String,
        /// A description of the names that the flags allow.
        allowed: String,
    },
}
