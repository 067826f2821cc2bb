//! TLS with rustls, for clients and between members.
//!
//! Certificates, keys and revocation lists can be replaced while a member runs: each handshake uses the
//! current files. Sessions are never resumed, so that every connection presents a certificate that is valid
//! now.

mod address;
mod authorities;
mod error;
pub(crate) mod expiry;
pub mod files;
pub(crate) mod names;
mod reload;
mod revocations;
mod rules;
pub(crate) mod self_signed;
mod settings;
mod supported;
#[cfg(test)]
mod tests;
mod trust;

use crate::net::slots::Slots;
pub(crate) use address::KnownAddresses;
pub use address::require_host;
pub use error::{CertificateRejection, TlsError};
pub use names::common_name;
use quorate_config::tls::{Allowed, TlsSettings};
use reload::Reloaded;
pub(crate) use revocations::{REVOKED, Revocations};
pub use settings::{
    IdleAuthority, check_client, check_files, client_trusting, cryptography, idle_authorities,
};
use std::{cell::RefCell, io, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    time::timeout,
};
use tokio_rustls::{
    TlsAcceptor, TlsConnector, client,
    rustls::{
        CertificateError, ClientConfig, Error, InvalidMessage, PeerIncompatible, ServerConfig,
        pki_types::{CertificateDer, ServerName},
    },
    server,
};
use trust::REJECTED_CERTIFICATE;

/// Time for a whole TLS handshake, as in etcd.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
/// Concurrent handshakes on one kind of endpoint. Above this, a new handshake cancels the oldest.
pub(crate) const HANDSHAKES_MAX: usize = 4_096;

type Protocols = [&'static str; 2];
pub(crate) const HTTP1_FIRST: Protocols = ["http/1.1", "h2"];
pub(crate) const HTTP2_FIRST: Protocols = ["h2", "http/1.1"];

/// Accepts TLS connections. Clones share their state.
#[derive(Clone, Debug)]
pub struct Acceptor(Arc<AcceptorState>);

#[derive(Debug)]
struct AcceptorState {
    config: Reloaded<ServerConfig>,
    handshakes: Slots,
    revocations: Revocations,
}

impl Acceptor {
    /// # Errors
    /// A file that cannot be used, with the reason.
    pub fn new(settings: &TlsSettings) -> Result<Self, TlsError> {
        Self::with_limit(HANDSHAKES_MAX, settings)
    }

    fn with_limit(handshakes: usize, settings: &TlsSettings) -> Result<Self, TlsError> {
        let config = Reloaded::new(settings.clone(), settings::server_config)?;
        let revocations = Revocations::follow(settings.crl_file.as_ref())?;
        Ok(Self(Arc::new(AcceptorState { config, handshakes: Slots::new(handshakes), revocations })))
    }

    /// Reports certificates that are revoked during a connection.
    #[must_use]
    pub fn revocations(&self) -> &Revocations {
        &self.0.revocations
    }

    /// Whether a client without a token is the user in its certificate's common name (CN).
    #[must_use]
    pub fn names_users(&self) -> bool {
        self.0.config.settings.names_users
    }

    /// The names that the flags allow.
    #[must_use]
    pub fn allowed(&self) -> &Allowed {
        &self.0.config.settings.allowed
    }

    /// Performs the handshake with a client on the calling thread.
    ///
    /// # Errors
    /// A failed handshake, or a certificate that the flags do not allow.
    pub async fn accept<T: AsyncRead + AsyncWrite + Unpin>(&self, io: T) -> io::Result<server::TlsStream<T>> {
        self.accept_for(HTTP1_FIRST, io).await
    }

    /// As [`Self::accept`], with these application protocols (ALPN) in the order of preference.
    pub(crate) async fn accept_for<T: AsyncRead + AsyncWrite + Unpin>(
        &self,
        protocols: Protocols,
        io: T,
    ) -> io::Result<server::TlsStream<T>> {
        let stream = self.handshake_for(protocols, io).await?;
        self.check_allowed(stream.get_ref().1.peer_certificates()).map_err(io::Error::other)?;
        Ok(stream)
    }

    /// Checks that the flags allow a certificate that a trusted authority has signed.
    ///
    /// # Errors
    /// The reason for the rejection.
    pub fn check_allowed(&self, chain: Option<&[CertificateDer<'_>]>) -> Result<(), CertificateRejection> {
        trust::check_allowed(self.allowed(), chain)
    }

    /// As [`Acceptor::accept`], without the check of the flags. The caller must call
    /// [`Acceptor::check_allowed`], and can send the reason of a rejection to the other side.
    ///
    /// # Errors
    /// A failed handshake.
    pub async fn handshake<T: AsyncRead + AsyncWrite + Unpin>(
        &self,
        io: T,
    ) -> io::Result<server::TlsStream<T>> {
        self.handshake_for(HTTP1_FIRST, io).await
    }

    async fn handshake_for<T: AsyncRead + AsyncWrite + Unpin>(
        &self,
        protocols: Protocols,
        io: T,
    ) -> io::Result<server::TlsStream<T>> {
        let mut config = Arc::unwrap_or_clone(self.0.config.current());
        config.alpn_protocols = protocols.map(Vec::from).into();
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let handshake = async {
            let accepted = acceptor.accept(io).await;
            accepted.map_err(|error| explain(error, REJECTED_CERTIFICATE.with(RefCell::take)))
        };
        let handshake = within_timeout(REJECTED_CERTIFICATE.scope(RefCell::default(), handshake));
        let cancelled = || Err(io::Error::other("too many concurrent TLS handshakes: closed the oldest"));
        self.0.handshakes.run(handshake).await.unwrap_or_else(cancelled)
    }
}

/// Opens TLS connections. Clones share their state.
#[derive(Clone, Debug)]
pub struct Connector(Arc<Reloaded<ClientConfig>>);

impl Connector {
    /// # Errors
    /// A file that cannot be used, with the reason.
    pub fn new(settings: &TlsSettings) -> Result<Self, TlsError> {
        Reloaded::new(settings.clone(), settings::client_config).map(|config| Self(Arc::new(config)))
    }

    /// Performs the handshake with the server at `host` on the calling thread.
    ///
    /// # Errors
    /// A failed handshake, also if the certificate is not valid for `host`, or for the name in the settings.
    pub async fn connect<T: AsyncRead + AsyncWrite + Unpin>(
        &self,
        host: &str,
        io: T,
    ) -> io::Result<client::TlsStream<T>> {
        self.connect_for(&[], host, io).await
    }

    /// As [`Self::connect`], with an offer of application protocols (ALPN).
    pub(crate) async fn connect_for<T: AsyncRead + AsyncWrite + Unpin>(
        &self,
        protocols: &[&str],
        host: &str,
        io: T,
    ) -> io::Result<client::TlsStream<T>> {
        let protocols = protocols.iter().map(|name| name.as_bytes().to_vec()).collect();
        let name = self.0.settings.server_name.as_deref().unwrap_or(host);
        let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
        let handshake = TlsConnector::from(self.0.current()).with_alpn(protocols).connect(name, io);
        let stream = within_timeout(handshake).await.map_err(|error| match cause(&error) {
            // The library would call the reasons of the verifier unexpected.
            Some(Error::General(why)) => {
                io::Error::new(error.kind(), format!("invalid peer certificate: {why}"))
            }
            _ => error,
        })?;
        trust::check_allowed(&self.0.settings.allowed, stream.get_ref().1.peer_certificates())
            .map_err(io::Error::other)?;
        Ok(stream)
    }
}

async fn within_timeout<T>(handshake: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let late = || format!("the TLS handshake took longer than {} s", HANDSHAKE_TIMEOUT.as_secs());
    timeout(HANDSHAKE_TIMEOUT, handshake)
        .await
        .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, late()))?
}

fn cause(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

/// Explains errors for which the text of rustls is too short, and adds the certificate that was rejected.
fn explain(error: io::Error, rejected: Option<String>) -> io::Error {
    let why = match cause(&error) {
        Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => {
            "received a request without TLS, but this endpoint requires TLS: use https://"
        }
        Some(Error::PeerIncompatible(
            PeerIncompatible::Tls12NotOffered
            | PeerIncompatible::Tls12NotOfferedOrEnabled
            | PeerIncompatible::SupportedVersionsExtensionRequired
            // TLS 1.1 does not have this extension.
            | PeerIncompatible::SignatureAlgorithmsExtensionRequired,
        )) => {
            "the TLS versions that were offered are not enabled (--tls-min-version, --tls-max-version)"
        }
        Some(Error::InvalidCertificate(CertificateError::UnknownIssuer)) => {
            "certificate signed by unknown authority"
        }
        Some(Error::InvalidCertificate(CertificateError::Revoked)) => {
            "certificate has been revoked: a revocation list has its serial number"
        }
        Some(Error::NoCertificatesPresented) => {
            "no client certificate was presented, or its key type is not supported"
        }
        Some(Error::General(why)) => why,
        _ => &error.to_string(),
    };
    let text = rejected.map_or_else(|| why.to_owned(), |certificate| format!("{why}: {certificate}"));
    io::Error::new(error.kind(), text)
}
