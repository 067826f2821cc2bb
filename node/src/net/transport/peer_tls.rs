//! TLS between members.

use super::{
    limits::SILENCES_MAX,
    reach::{NEXT_ADDRESS_AFTER, Origin, Step},
};
use crate::{
    net::{
        Stream,
        tls::{
            Acceptor, CertificateRejection, Connector, KnownAddresses, Revocations, TlsError, require_host,
        },
    },
    url::{Address, Url},
};
use quorate_config::{Config, tls::TlsSettings};
use socket2::SockRef;
use std::{
    future, io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    thread,
    time::Duration,
};
use tokio::{
    net::TcpStream,
    runtime::{Builder, Handle},
};
use tokio_util::task::AbortOnDropHandle;

/// Opens and accepts connections between members, with TLS if their URLs are `https`. Clones share their
/// state.
#[derive(Clone, Debug, Default)]
pub struct PeerTls {
    secure: Option<Secure>,
    origin: Origin,
    /// Even `http` URLs are dialled with TLS. Connections work in both directions, so any process at such a URL
    /// could otherwise act as a member.
    is_required: bool,
    /// See [`Config::keeps_open_peer_urls_local`].
    keeps_strangers_local: bool,
}

#[derive(Clone, Debug)]
struct Secure {
    acceptor: Option<Acceptor>,
    connector: Connector,
    revocations: Revocations,
    /// If present, peers must connect from the hosts in their certificates.
    addresses: Option<KnownAddresses>,
    /// Handshakes run on their own thread, because a few in a row take as long as a heartbeat interval.
    /// Established connections are not encrypted on that thread.
    handshakes: Handle,
}

impl PeerTls {
    /// # Errors
    /// A file that cannot be used, with the reason.
    pub fn new(settings: &TlsSettings, checks_addresses: bool) -> Result<Self, TlsError> {
        let acceptor = settings.own.as_ref().map(|_| Acceptor::new(settings)).transpose()?;
        let connector = Connector::new(settings)?;
        let revocations = match &acceptor {
            Some(acceptor) => acceptor.revocations().clone(),
            None => Revocations::follow(settings.crl_file.as_ref())?,
        };
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handshakes = runtime.handle().clone();
        let run = move || runtime.block_on(future::pending::<()>());
        thread::Builder::new().name("peer-handshakes".into()).spawn(run)?;
        let addresses = checks_addresses.then(KnownAddresses::default);
        let secure = Some(Secure { acceptor, connector, revocations, addresses, handshakes });
        Ok(Self { secure, ..Self::default() })
    }

    /// Sets the source address, because peers may accept a certificate only from that address.
    #[must_use]
    pub fn from_address(mut self, local: Option<IpAddr>) -> Self {
        self.origin.local = local;
        self
    }

    /// Applies the rules for the connections of the member with this configuration.
    #[must_use]
    pub(crate) fn for_member(self, config: &Config) -> Self {
        Self {
            is_required: config.listen_peer_urls.iter().all(Url::is_secure),
            keeps_strangers_local: config.keeps_open_peer_urls_local(),
            ..self.from_address(config.local_peer_address)
        }
    }

    /// Connects to the member at one of these URLs. The connection ends if sent data makes no progress for
    /// `stall`.
    pub(super) async fn connect(
        &self,
        urls: &[Url],
        stall: Duration,
        step: &Step,
    ) -> io::Result<(Stream, Url)> {
        // With a short election timeout, there is less time to connect.
        let pause = NEXT_ADDRESS_AFTER.min(stall / SILENCES_MAX / 4);
        // A peer that moves to TLS has both kinds of URLs for a while.
        let skips_plain = self.is_required && urls.iter().any(Url::is_secure);
        let urls = urls.iter().filter(|url| url.is_secure() || !skips_plain).cloned().collect();
        let (stream, url) = self.origin.reach(urls, pause, step).await?;
        prepare(&stream, stall)?;
        let Address::Tcp { host, .. } = url.address() else { unreachable!("it was reached over TCP") };
        if !url.is_secure() && !self.is_required {
            return Ok((Stream::Left(stream), url));
        }
        step.begin("the TLS handshake");
        let Some(Secure { connector, handshakes, .. }) = self.secure.clone() else {
            return Err(io::Error::other(
                "the peer URL is https://, but this member has no certificate; set --peer-cert-file and \
                 --peer-key-file",
            ));
        };
        let handshake = async move { connector.connect(&host, stream).await };
        let stream = match AbortOnDropHandle::new(handshakes.spawn(handshake)).await? {
            Err(error) if !url.is_secure() => {
                return Err(io::Error::other(format!(
                    "no TLS at {url} ({error}), but this member requires it, because all its --listen-peer-urls are \
                     https://. Move the other member to TLS, or keep an http:// URL in that flag until then"
                )));
            }
            stream => stream?,
        };
        Ok((Stream::Right(Box::new(stream.into())), url))
    }

    /// Connects to a peer port without TLS, and closes the connection.
    ///
    /// # Errors
    /// The port cannot be reached.
    pub async fn knock(&self, urls: &[Url]) -> io::Result<()> {
        self.origin.reach(urls.to_vec(), NEXT_ADDRESS_AFTER, &Step::default()).await.map(drop)
    }

    /// Returns a page on the peer port of an etcd member, with any status.
    ///
    /// # Errors
    /// The member cannot be reached, or one side rejects the certificate of the other.
    pub async fn ask_etcd(
        &self,
        urls: &[Url],
        path: &str,
        body: String,
        stall: Duration,
    ) -> io::Result<hyper::Response<String>> {
        let (stream, url) = self.connect(urls, stall, &Step::default()).await?;
        crate::net::page::get(stream, url.authority(), path, body).await
    }

    /// Completes when the certificate of the other side is revoked.
    pub(super) fn until_revoked(&self, stream: &Stream) -> impl Future<Output = ()> + Send + use<> {
        let presented = match stream {
            Stream::Left(_) => None,
            Stream::Right(stream) => stream.get_ref().1.peer_certificates(),
        };
        self.secure
            .as_ref()
            .map_or_else(Revocations::default, |secure| secure.revocations.clone())
            .until_revoked(presented)
    }

    /// Accepts a connection. The caller must call [`PeerTls::check`] for its certificate.
    pub(super) async fn accept(&self, stream: TcpStream, is_secure: bool) -> io::Result<Stream> {
        if !is_secure {
            return Ok(Stream::Left(stream));
        }
        let Some(Secure { acceptor: Some(acceptor), handshakes, .. }) = self.secure.clone() else {
            return Err(io::Error::other(
                "this member has no certificate; set --peer-cert-file and --peer-key-file",
            ));
        };
        let handshake = async move { acceptor.handshake(stream).await };
        let stream = AbortOnDropHandle::new(handshakes.spawn(handshake)).await??;
        Ok(Stream::Right(Box::new(stream.into())))
    }

    /// Checks that the certificate of an accepted connection is allowed, and valid for this address.
    /// `peer_urls`: the URLs that the peer has sent.
    pub(super) async fn check(
        &self,
        stream: &Stream,
        address: SocketAddr,
        peer_urls: &[String],
    ) -> Result<(), CertificateRejection> {
        if self.keeps_strangers_local && is_remote_stranger(stream, address.ip().to_canonical()) {
            return Err(CertificateRejection::Remote);
        }
        let (Stream::Right(stream), Some(Secure { acceptor: Some(acceptor), addresses, .. })) =
            (stream, &self.secure)
        else {
            return Ok(());
        };
        let presented = stream.get_ref().1.peer_certificates();
        acceptor.check_allowed(presented)?;
        match (presented.and_then(<[_]>::first), addresses) {
            (Some(certificate), Some(addresses)) => {
                require_host(certificate, acceptor.allowed())?;
                addresses.check(certificate, address.ip(), peer_urls).await
            }
            _ => Ok(()),
        }
    }
}

/// Whether a connection without a certificate comes from another machine. Other loopback addresses than the usual
/// one count as such, because the proxy of a service mesh forwards remote connections from them.
fn is_remote_stranger(stream: &Stream, source: IpAddr) -> bool {
    let (socket, presented) = match stream {
        Stream::Left(socket) => (socket, None),
        Stream::Right(stream) => (stream.get_ref().0, stream.get_ref().1.peer_certificates()),
    };
    let is_own = socket.local_addr().is_ok_and(|own| own.ip().to_canonical() == source);
    presented.is_none() && !is_own && source != Ipv4Addr::LOCALHOST
}

/// Limits the time for which sent data may stay unacknowledged. The default of the kernel is about 15
/// minutes.
pub(super) fn prepare(stream: &TcpStream, stall: Duration) -> io::Result<()> {
    stream.set_nodelay(true)?;
    SockRef::from(stream).set_tcp_user_timeout(Some(stall.max(Duration::from_millis(1))))
}
