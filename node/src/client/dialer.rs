//! Opens the connections of a client to one member, for each form of endpoint that etcdctl accepts.

use super::Settings;
use crate::{
    full_text,
    net::{resolver::tcp_connector, tls::Connector},
};
use anyhow::{Context as _, Result, anyhow, bail};
use hyper::Uri;
use hyper_util::client::{
    legacy::connect::proxy::Tunnel,
    proxy::matcher::{Intercept, Matcher},
};
use quorate_config::tls::{KeyPair, TlsSettings};
use std::{env, io, net::IpAddr, path::PathBuf};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::UnixStream,
};
use tower::ServiceExt as _;

/// A connection of any kind.
pub trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

/// The way to one member.
#[derive(Clone, Debug)]
pub struct Dialer {
    target: Target,
    tls: Option<Connector>,
}

#[derive(Clone, Debug)]
struct Target {
    /// `http` or `https`, with the host that a certificate must name.
    origin: Uri,
    /// Replaces TCP.
    socket: Option<PathBuf>,
}

impl Dialer {
    /// # Errors
    /// The address is invalid, or a certificate cannot be used. The text names the flag or the file.
    pub fn new(settings: &Settings, address: &str) -> Result<Self> {
        let Settings { flags, cert, key, cacert, .. } = settings;
        let own = match (cert.as_str(), key.as_str()) {
            ("", "") => None,
            ("", _) | (_, "") => bail!("{flags}cert and {flags}key must be given together"),
            (cert, key) => Some(KeyPair { cert_file: cert.into(), key_file: key.into() }),
        };
        let target = Target::parse(address, settings.uses_tls || own.is_some() || !cacert.is_empty())
            .with_context(|| format!("{flags}endpoints: invalid address {address:?}"))?;
        let tls = TlsSettings {
            own,
            trusted_ca_file: (!cacert.is_empty()).then(|| cacert.into()),
            accepts_any_server: settings.skips_verification,
            server_name: settings.server_name.clone(),
            ..TlsSettings::default()
        };
        let tls = (target.origin.scheme_str() == Some("https")).then(|| Connector::new(&tls)).transpose();
        // Some callers show only the root cause, which must name the file.
        let tls =
            tls.map_err(|error| anyhow!("{flags}cacert, {flags}cert or {flags}key: {}", full_text(&error)))?;
        Ok(Self { target, tls })
    }

    /// The scheme and the authority for requests.
    pub fn origin(&self) -> &Uri {
        &self.target.origin
    }

    /// Opens a connection. With TLS, it offers `protocol` (ALPN). The caller limits the time.
    ///
    /// # Errors
    /// The member or the proxy cannot be reached, or the handshake fails.
    pub async fn connect(&self, protocol: &str) -> io::Result<Box<dyn Io>> {
        let stream = self.target.connect().await?;
        let Some(tls) = &self.tls else { return Ok(stream) };
        Ok(Box::new(tls.connect_for(&[protocol], self.target.host(), stream).await?))
    }
}

impl Target {
    /// `prefers_tls` decides unless the scheme is `http`, `https` or `unixs`.
    fn parse(address: &str, prefers_tls: bool) -> Result<Self> {
        let (scheme, rest) = match address.split_once(':') {
            Some((scheme, rest)) if rest.starts_with("//") => (scheme, &rest[2..]),
            Some((scheme @ ("unix" | "unixs"), rest)) => (scheme, rest),
            _ => ("", address),
        };
        let scheme = scheme.to_ascii_lowercase();
        let is_secure = ["https", "unixs"].contains(&&*scheme) || prefers_tls && scheme != "http";
        let socket = ["unix", "unixs"].contains(&&*scheme).then(|| PathBuf::from(rest));
        let authority = match &socket {
            // The certificate must name the file, without a port.
            Some(_) if is_secure => rest.rsplit('/').next().and_then(|file| file.split(':').next()),
            Some(_) => Some("localhost"),
            // gRPC has names such as `dns:///host:2379`.
            None => rest.trim_start_matches('/').split('/').next().and_then(|part| part.rsplit('@').next()),
        };
        let authority = authority.unwrap_or_default();
        // As in Go, a port without a host is a port of the local system.
        let host = if authority.starts_with(':') { "localhost" } else { "" };
        Ok(Self {
            origin: format!("{}://{host}{authority}", if is_secure { "https" } else { "http" }).parse()?,
            socket,
        })
    }

    fn host(&self) -> &str {
        self.origin.host().unwrap_or_default().trim_matches(['[', ']'])
    }

    async fn connect(&self) -> io::Result<Box<dyn Io>> {
        if let Some(path) = &self.socket {
            return Ok(Box::new(UnixStream::connect(path).await?));
        }
        let tcp = tcp_connector();
        let Some(proxy) = self.proxy(&variable("HTTPS_PROXY"), &variable("NO_PROXY")) else {
            return Ok(Box::new(
                tcp.oneshot(self.origin.clone()).await.map_err(io::Error::other)?.into_inner(),
            ));
        };
        let tunnel = Tunnel::new(proxy.uri().clone(), tcp);
        let tunnel = proxy.basic_auth().cloned().into_iter().fold(tunnel, Tunnel::with_auth);
        let failed =
            |error| io::Error::other(format!("proxy {} (HTTPS_PROXY): {}", proxy.uri(), full_text(&error)));
        Ok(Box::new(tunnel.oneshot(self.origin.clone()).await.map_err(failed)?.into_inner()))
    }

    /// As in gRPC for Go, the proxy for HTTPS applies to every scheme, but never to the local system.
    fn proxy(&self, url: &str, exceptions: &str) -> Option<Intercept> {
        let is_local =
            self.host() == "localhost" || self.host().parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
        // Go also accepts `*.domain`, and an exception for a single port.
        let port = format!(":{}", self.origin.port_u16().unwrap_or_default());
        let exceptions: Vec<&str> = exceptions
            .split(',')
            .map(|host| host.trim().trim_start_matches("*.").trim_end_matches(&port))
            .collect();
        let matcher = Matcher::builder().all(url).no(exceptions.join(",")).build_lossy();
        matcher.intercept(&self.origin).filter(|_| !is_local && !exceptions.contains(&"*"))
    }
}

/// The environment variable with this name in upper or lower case.
fn variable(name: &str) -> String {
    [name, &name.to_lowercase()]
        .into_iter()
        .flat_map(env::var)
        .find(|value| !value.is_empty())
        .unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_have_the_forms_of_etcdctl() {
        for (address, prefers_tls, origin, socket) in [
            (":2379", false, "http://localhost:2379/", None),
            ("[::1]:2379", true, "https://[::1]:2379/", None),
            ("HTTP://ann@a:1/v3", true, "http://a:1/", None),
            ("dns:///a:1", true, "https://a:1/", None),
            ("unix:my socket", false, "http://localhost/", Some("my socket")),
            ("unix://a:1", true, "https://a/", Some("a:1")),
            ("unixs:///run/a:1", false, "https://a/", Some("/run/a:1")),
        ] {
            let target = Target::parse(address, prefers_tls).unwrap();
            assert_eq!((&*target.origin.to_string(), target.socket), (origin, socket.map(PathBuf::from)));
        }
    }

    #[test]
    fn the_proxy_is_not_for_the_local_system_or_for_exceptions() {
        let uses_proxy = |address| {
            Target::parse(address, false).unwrap().proxy("proxy:3128", "10.0.0.0/8, *.lan,b:1").is_some()
        };
        assert_eq!(["a:1", "https://a:1", "b:2"].map(uses_proxy), [true; 3]);
        assert_eq!([":1", "[::1]:1", "10.1.2.3:1", "a.lan:1", "b:1"].map(uses_proxy), [false; 5]);
    }
}
