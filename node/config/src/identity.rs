//! Ids of members and clusters. As in etcd, they are hashes of the configuration.

use super::cluster::InitialClusterError;
use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
pub use quorate_core::cluster::joining::Place;
use quorate_core::types::{ClusterId, MemberId, Revision};
use quorate_options::url::Url;
use std::{collections::BTreeMap, time::Duration};

/// The id of a first member: a hash of its sorted peer URLs and the cluster token.
#[must_use]
pub fn member_id(peer_urls: &[Url], token: &str) -> MemberId {
    hash_id(peer_urls.iter().map(Url::as_str).collect(), token)
}

/// The id of a member that is added to a running cluster: a hash of its sorted peer URLs and the Unix time in
/// nanoseconds. So a member that is removed and added again has a new id.
#[must_use]
pub fn added_member_id(peer_urls: &[String], now: Duration) -> MemberId {
    hash_id(peer_urls.iter().map(String::as_str).collect(), &now.as_nanos().to_string())
}

fn hash_id(mut urls: Vec<&str>, salt: &str) -> MemberId {
    urls.sort_unstable();
    MemberId(hash((urls.concat() + salt).as_bytes()))
}

/// The id of a cluster: a hash of the sorted ids of its first members.
#[must_use]
pub fn cluster_id(members: &[MemberId]) -> ClusterId {
    let mut members = members.to_vec();
    members.sort_unstable();
    ClusterId(hash(&members.iter().flat_map(|member| member.0.to_be_bytes()).collect::<Vec<_>>()))
}

/// The id of a cluster that is restored at `revision`. It differs from `founded`, the id from the flags, so
/// that the members reject those of the old cluster and those with another revision.
#[must_use]
pub fn restored_cluster_id(founded: ClusterId, revision: Revision) -> ClusterId {
    ClusterId(hash(&[founded.0.to_be_bytes(), revision.0.to_be_bytes()].concat()))
}

/// The first eight bytes of the SHA-1.
fn hash(bytes: &[u8]) -> u64 {
    let digest = digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes);
    u64::from_be_bytes(digest.as_ref()[..8].try_into().expect("a digest has 20 bytes"))
}

/// The cluster that `--initial-cluster` describes. Each of its members computes the same one.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Founding {
    /// Derived from the ids of `members`, see [`cluster_id`].
    pub cluster: ClusterId,
    /// This member, which is one of `members`.
    pub member: MemberId,
    /// The first members with their peer URLs.
    pub members: Vec<(MemberId, Vec<String>)>,
}

impl Founding {
    /// # Errors
    /// Two members with the same id, or no member called `name`.
    pub fn new(
        initial_cluster: &BTreeMap<String, Vec<Url>>,
        name: &str,
        token: &str,
    ) -> Result<Self, InitialClusterError> {
        let mut members: BTreeMap<MemberId, (&str, Vec<String>)> = BTreeMap::new();
        for (member_name, urls) in initial_cluster {
            let id = member_id(urls, token);
            let texts = urls.iter().map(ToString::to_string).collect();
            if let Some((other, _)) = members.insert(id, (member_name, texts)) {
                return Err(InitialClusterError::DuplicateId(other.to_owned(), member_name.clone(), id));
            }
        }
        let own = initial_cluster.get(name).ok_or_else(|| InitialClusterError::NotListed {
            name: name.to_owned(),
            names: initial_cluster.keys().cloned().collect(),
        })?;
        let ids: Vec<MemberId> = members.keys().copied().collect();
        let members = members.into_iter().map(|(id, (_, urls))| (id, urls)).collect();
        Ok(Self { cluster: cluster_id(&ids), member: member_id(own, token), members })
    }

    /// The two ids, as the write-ahead log stores them.
    #[must_use]
    pub const fn identity(&self) -> quorate_core::wal::Identity {
        quorate_core::wal::Identity { cluster: self.cluster, member: self.member }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(members: &[(&str, &str)]) -> BTreeMap<String, Vec<Url>> {
        members.iter().map(|(name, url)| ((*name).to_owned(), vec![Url::parse(url).unwrap()])).collect()
    }

    #[test]
    fn the_default_member_has_the_ids_of_etcd() {
        let founding =
            Founding::new(&cluster(&[("default", "http://localhost:2380")]), "default", "etcd-cluster")
                .unwrap();
        assert_eq!(
            (founding.member.to_string(), founding.cluster.to_string()),
            ("8e9e05c52164694d".into(), "cdf818194e3a8c32".into())
        );
    }

    #[test]
    fn all_members_compute_the_same_cluster() {
        let members =
            cluster(&[("a", "http://127.0.0.1:1"), ("b", "http://127.0.0.1:2"), ("c", "http://127.0.0.1:3")]);
        let of = |name| Founding::new(&members, name, "t").unwrap();
        assert_eq!(of("a").cluster, of("c").cluster);
        assert_eq!(of("a").members, of("b").members);
        assert_ne!(of("a").member, of("b").member);
    }

    #[test]
    fn different_tokens_give_different_ids() {
        let members = cluster(&[("a", "http://127.0.0.1:1")]);
        let of = |token| Founding::new(&members, "a", token).unwrap();
        assert_ne!(of("one").cluster, of("two").cluster);
        assert_ne!(of("one").member, of("two").member);
    }

    #[test]
    fn a_member_that_is_added_again_has_a_new_id() {
        let urls = ["http://a:1".to_owned()];
        let at = |nanos| added_member_id(&urls, Duration::from_nanos(nanos));
        assert_ne!(at(1), at(2));
    }

    #[test]
    fn member_ids_do_not_depend_on_the_order_of_urls() {
        let urls = |list: &[&str]| list.iter().map(|url| Url::parse(url).unwrap()).collect::<Vec<_>>();
        let one = urls(&["http://a:1", "http://b:1"]);
        let two = urls(&["http://b:1", "http://a:1"]);
        assert_eq!(member_id(&one, "t"), member_id(&two, "t"));
    }
}
