//! Compares URLs by the addresses of their hosts.

use crate::dns;
use quorate_options::url::{Address, Url};
use std::{collections::BTreeSet, net::IpAddr};

/// Whether two lists of URLs lead to the same addresses, as etcd compares them: a host name equals its
/// address, and all forms of an address are equal. Blocks on the resolver if only hosts differ.
#[must_use]
pub fn lead_to_same(one: &[Url], other: &[Url]) -> bool {
    let mut rest: Vec<&Url> = other.iter().collect();
    let is_matched = |url: &Url| {
        rest.iter().position(|other| leads_to(url, other)).map(|found| rest.swap_remove(found)).is_some()
    };
    one.len() == other.len() && one.iter().all(is_matched)
}

fn leads_to(one: &Url, other: &Url) -> bool {
    one == other || one.is_secure() == other.is_secure() && reach_same(one, other)
}

/// Whether two URLs have the same address and port, with or without TLS. Blocks on the resolver.
#[must_use]
pub fn reach_same(one: &Url, other: &Url) -> bool {
    match (one.address(), other.address()) {
        (Address::Tcp { host, port }, Address::Tcp { host: other_host, port: other_port }) => {
            port == other_port
                && addresses(&host).is_some_and(|found| {
                    addresses(&other_host).is_some_and(|other| !found.is_disjoint(&other))
                })
        }
        _ => false,
    }
}

fn addresses(host: &str) -> Option<BTreeSet<IpAddr>> {
    let found = dns::wait_for_addresses(host, 0).ok()?;
    Some(found.iter().map(|address| address.ip().to_canonical()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_with_the_same_addresses_are_equal() {
        let urls = |texts: &str| Url::list(texts.split(',')).unwrap();
        for (one, other, expected) in [
            ("http://[::1]:1", "http://[0:0:0:0:0:0:0:1]:1", true),
            ("http://[::ffff:10.0.0.1]:1", "http://10.0.0.1:1", true),
            ("http://10.0.0.1:1,http://localhost:1", "http://127.0.0.1:1,http://10.0.0.1:1", true),
            ("http://10.0.0.1:1", "http://10.0.0.1:2", false),
            ("http://10.0.0.1:1", "https://10.0.0.1:1", false),
            ("http://10.0.0.1:1", "http://10.0.0.2:1", false),
            ("http://10.0.0.1:1", "http://10.0.0.1:1,http://10.0.0.2:1", false),
            ("http://10.0.0.1:1,http://10.0.0.2:1", "http://10.0.0.1:1,http://[::ffff:10.0.0.1]:1", false),
        ] {
            assert_eq!(lead_to_same(&urls(one), &urls(other)), expected, "{one} and {other}");
        }
    }
}
