//! URLs that members listen on and advertise, validated as in etcd.

use std::{fmt, net::IpAddr, path::PathBuf};

/// The reason why a peer URL with the scheme `unix` or `unixs` is rejected, and the replacement.
pub const NO_UNIX_PEERS: &str =
    "Quorate does not support unix:// and unixs:// between members: use an http:// or https:// peer URL";

/// `scheme://host:port`, or a path for `unix` and `unixs`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Url(String);

/// The address that a URL refers to.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Address {
    /// A host and a port.
    Tcp {
        /// A name or an IP address. It may be empty, and an IPv6 address has no brackets.
        host: String,
        /// The port from the URL.
        port: u16,
    },
    /// The path of a Unix socket.
    Unix(PathBuf),
}

impl Url {
    /// # Errors
    /// etcd's error text.
    pub fn parse(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let (scheme, rest) = text
            .split_once("://")
            .ok_or_else(|| format!("URL scheme must be http, https, unix, or unixs: {text}"))?;
        match scheme {
            "http" | "https" => {
                let authority = rest.strip_suffix('/').unwrap_or(rest);
                if authority.contains('/') {
                    return Err(format!("URL must not contain a path: {text}"));
                }
                split_host_port(authority)
                    .ok_or_else(|| format!("URL address does not have the form \"host:port\": {text}"))?;
                Ok(Self(format!("{scheme}://{authority}")))
            }
            "unix" | "unixs" if !rest.is_empty() => Ok(Self(text.to_owned())),
            _ => Err(format!("URL scheme must be http, https, unix, or unixs: {text}")),
        }
    }

    /// The part after the scheme, as in the HTTP header `Host`.
    #[must_use]
    pub fn authority(&self) -> &str {
        self.0.split_once("://").map_or(&self.0, |(_, rest)| rest)
    }

    /// Parses a list. As in etcd, the result is sorted and has no duplicates.
    ///
    /// # Errors
    /// The first error of [`Url::parse`], or an error if the list is empty.
    pub fn list(texts: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Vec<Self>, String> {
        let mut urls: Vec<Self> =
            texts.into_iter().map(|text| Self::parse(text.as_ref())).collect::<Result<_, _>>()?;
        if urls.is_empty() {
            return Err("no valid URLs given".into());
        }
        urls.sort();
        urls.dedup();
        Ok(urls)
    }

    /// A listener needs an IP address of this machine, because the address of a host name can change.
    ///
    /// # Errors
    /// etcd's error text.
    pub fn check_listen(&self) -> Result<(), String> {
        match self.address() {
            Address::Tcp { host, .. }
                if host != "localhost" && !host.is_empty() && host.parse::<IpAddr>().is_err() =>
            {
                Err(format!("expected IP in URL for binding ({self})"))
            }
            _ => Ok(()),
        }
    }

    /// Splits the URL, and resolves no host name.
    #[must_use]
    pub fn address(&self) -> Address {
        match self.0.split_once("://") {
            Some(("unix" | "unixs", path)) => Address::Unix(PathBuf::from(path)),
            Some((_, authority)) => {
                let (host, port) = split_host_port(authority).expect("the URL was validated");
                Address::Tcp { host: host.to_owned(), port }
            }
            None => unreachable!("the URL was validated"),
        }
    }

    /// Whether the URL requires TLS.
    #[must_use]
    pub fn is_secure(&self) -> bool {
        self.0.starts_with("https:") || self.0.starts_with("unixs:")
    }

    /// Whether the URL names a Unix socket.
    #[must_use]
    pub fn is_unix(&self) -> bool {
        matches!(self.address(), Address::Unix(_))
    }

    /// The parsed text, without surrounding white space and without a slash after the port.
    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

fn split_host_port(authority: &str) -> Option<(&str, u16)> {
    let (host, port) = authority.rsplit_once(':')?;
    let port = port.parse().ok()?;
    let host = match host.strip_prefix('[') {
        Some(host) => host.strip_suffix(']')?,
        None if host.contains(':') => return None,
        None => host,
    };
    Some((host, port))
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
