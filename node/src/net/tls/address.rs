//! Checks that a peer connects from an address of the hosts in its certificate.

use super::error::CertificateRejection;
use super::names::{Hosts, describe};
use crate::url::{Address, Url};
use futures::{
    StreamExt as _,
    future::{Either, select},
    stream,
};
use quorate_config::{dns, tls::Allowed};
use std::{
    collections::VecDeque,
    io,
    net::{IpAddr, SocketAddr},
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};
use tokio_rustls::rustls::pki_types::CertificateDer;

/// Concurrent lookups of the names in a certificate.
const LOOKUPS_MAX: usize = 32;
/// Time for which a successful lookup is cached. If the name servers are slow, the peer has already given up
/// when the answer arrives, and its next connection uses the cache.
const CACHE_TTL: Duration = Duration::from_secs(60);
const CACHED_MAX: usize = 64;

/// Certificates with an address for which they were found valid. Clones share the cache.
#[derive(Clone, Debug, Default)]
pub struct KnownAddresses(Arc<Mutex<VecDeque<(CheckedAddress, Instant)>>>);

type CheckedAddress = (CertificateDer<'static>, IpAddr);

/// A certificate without hosts is valid from every address, and the certificates of applications look like that. So
/// it passes as a member only if the flags allow its name.
///
/// # Errors
/// Nothing shows that the certificate is meant for a member.
pub fn require_host(certificate: &CertificateDer<'_>, allowed: &Allowed) -> Result<(), CertificateRejection> {
    if *allowed == Allowed::All && Hosts::of(certificate).is_empty() {
        return Err(CertificateRejection::NoHost { certificate: describe(certificate) });
    }
    Ok(())
}

impl KnownAddresses {
    /// As in etcd, a certificate with hosts is accepted only from the addresses of these hosts; for others, see
    /// [`require_host`]. A name with a wildcard cannot be looked up, so the hosts in `peer_urls`, the URLs of the
    /// peer, are looked up instead.
    ///
    /// # Errors
    /// The certificate is for other hosts.
    pub async fn check(
        &self,
        certificate: &CertificateDer<'_>,
        address: IpAddr,
        peer_urls: &[String],
    ) -> Result<(), CertificateRejection> {
        let name_of_address = Box::pin(dns::names(address.to_canonical()));
        let addresses_of = |name: String| {
            Box::pin(async move { Ok(dns::addresses(&name, 0).await?.iter().map(SocketAddr::ip).collect()) })
        };
        self.check_with(certificate, address, peer_urls, name_of_address, addresses_of).await
    }

    async fn check_with<F: Future<Output = io::Result<Vec<IpAddr>>>>(
        &self,
        certificate: &CertificateDer<'_>,
        address: IpAddr,
        peer_urls: &[String],
        name_of_address: impl Future<Output = io::Result<Vec<String>>>,
        addresses_of: impl Fn(String) -> F,
    ) -> Result<(), CertificateRejection> {
        // A listener on [::] receives IPv4 addresses as ::ffff:a.b.c.d.
        let address = address.to_canonical();
        let hosts = Hosts::of(certificate);
        if hosts.is_empty() || hosts.addresses.contains(&address) {
            return Ok(());
        }
        let checked = (certificate.clone().into_owned(), address);
        if self.lock().iter().any(|(known, since)| *known == checked && since.elapsed() < CACHE_TTL) {
            return Ok(());
        }
        let mut names = hosts.names.clone();
        names.extend(peer_urls.iter().filter_map(|url| host(url)).filter(|host| hosts.contains(host)));
        if !matches_a_name(address, &names, name_of_address, addresses_of).await {
            return Err(CertificateRejection::Address { certificate: describe(certificate), address });
        }
        let mut known = self.lock();
        known.push_front((checked, Instant::now()));
        known.truncate(CACHED_MAX);
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<(CheckedAddress, Instant)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn host(url: &str) -> Option<String> {
    match Url::parse(url).ok()?.address() {
        Address::Tcp { host, .. } => Some(host),
        Address::Unix(_) => None,
    }
}

/// Whether a reverse lookup of the address gives one of the names, or a lookup of a name gives the address.
/// All lookups are concurrent, because a name server may not answer.
async fn matches_a_name<F: Future<Output = io::Result<Vec<IpAddr>>>>(
    address: IpAddr,
    names: &[String],
    name_of_address: impl Future<Output = io::Result<Vec<String>>>,
    addresses_of: impl Fn(String) -> F,
) -> bool {
    let reverse = async {
        let found = name_of_address.await.unwrap_or_default();
        let matches = |name: &String, found: &String| {
            name.strip_prefix("*.").map_or(name == found, |domain| found.ends_with(&format!(".{domain}")))
        };
        names.iter().any(|name| found.iter().any(|found| matches(name, found)))
    };
    let lookups: Vec<F> =
        names.iter().filter(|name| !name.starts_with('*')).map(|name| addresses_of(name.clone())).collect();
    let forward = async {
        let mut answers = stream::iter(lookups).buffer_unordered(LOOKUPS_MAX);
        while let Some(found) = answers.next().await {
            if found.is_ok_and(|found| found.iter().any(|found| found.to_canonical() == address)) {
                return true;
            }
        }
        false
    };
    match select(pin!(reverse), pin!(forward)).await {
        Either::Left((is_match, forward)) => is_match || forward.await,
        Either::Right((is_match, reverse)) => is_match || reverse.await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::CertificateParams;
    use std::future::{pending, ready};

    const HOME: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 7));

    fn certificate(hosts: &[&str]) -> CertificateDer<'static> {
        let params =
            CertificateParams::new(hosts.iter().map(|host| (*host).to_owned()).collect::<Vec<_>>()).unwrap();
        params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().der().clone()
    }

    #[tokio::test]
    async fn an_ipv4_address_matches_its_ipv6_form() {
        let certificate = certificate(&["10.0.0.7"]);
        let known = KnownAddresses::default();
        let check = async |address: &str| {
            let nameless = ready(Err(io::Error::other("no name")));
            known
                .check_with(&certificate, address.parse().unwrap(), &[], nameless, |_| ready(Ok(Vec::new())))
                .await
        };
        check("::ffff:10.0.0.7").await.unwrap();
        let error = check("::ffff:10.0.0.8").await.unwrap_err().to_string();
        assert!(error.contains("is not valid for 10.0.0.8, the address of the connection"), "{error}");
    }

    #[tokio::test]
    async fn one_silent_name_server_does_not_block_other_lookups() {
        let names = ["silent".to_owned(), "elsewhere".to_owned(), "home".to_owned()];
        let forward = |name: String| async move {
            match name.as_str() {
                "silent" => pending().await,
                "home" => Ok(vec!["10.0.0.9".parse().unwrap(), HOME]),
                _ => Ok(Vec::new()),
            }
        };
        assert!(matches_a_name(HOME, &names, pending(), forward).await);
        assert!(!matches_a_name(HOME, &names[1..2], ready(Ok(vec!["home".into()])), forward).await);
        assert!(matches_a_name(HOME, &["*.a.b".into()], ready(Ok(vec!["home.a.b".into()])), forward).await);
    }

    #[tokio::test]
    async fn wildcards_are_checked_with_the_peer_urls_and_cached() {
        let certificate = certificate(&["*.a.b"]);
        let known = KnownAddresses::default();
        let urls = ["https://x.elsewhere:1", "https://x.a.b:1"].map(str::to_owned);
        let check = async |urls: &[String], answers: bool| {
            let forward = |name: String| async move {
                if answers { Ok(vec![HOME; usize::from(name == "x.a.b")]) } else { pending().await }
            };
            known.check_with(&certificate, HOME, urls, ready(Ok(vec!["another.name".into()])), forward).await
        };
        assert!(check(&urls[..1], true).await.is_err());
        check(&urls, true).await.unwrap();
        check(&urls, false).await.unwrap();
    }
}
