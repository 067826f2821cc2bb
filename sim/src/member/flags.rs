//! The flags of a host that concern its start.

use crate::member::members::{CLUSTER, founders, peer_urls};
use quorate_core::cluster::auto_join::{Plan, seat};
use quorate_core::cluster::start::StartFlags;
use quorate_core::types::{ClusterId, MemberId};
use quorate_core::wal::Identity;
use std::collections::BTreeMap;

/// The number of addresses at which founders can run.
const ADDRESSES: u64 = 64;

/// The value of `--initial-cluster`: the name and the peer URLs of each member.
pub(crate) type InitialCluster = BTreeMap<String, Vec<String>>;

/// The simulated operator names each member after its id.
pub(crate) fn initial_cluster(members: impl IntoIterator<Item = (MemberId, Vec<String>)>) -> InitialCluster {
    members.into_iter().map(|(id, urls)| (name_of(id), urls)).collect()
}

pub(crate) fn name_of(member: MemberId) -> String {
    format!("m{member}")
}

#[derive(Clone, Debug, Default)]
pub struct Flags {
    pub name: String,
    /// Empty until the operator has written the list for a new member.
    pub listed: InitialCluster,
    pub is_existing: bool,
    pub auto_join: bool,
    pub is_forced: bool,
    /// `--initial-cluster-token`. Only stories have another one than 0.
    pub token: u64,
    /// Places in [`crate::member::bucket::Buckets`].
    pub backup_to: Option<usize>,
    pub restore_from: Option<usize>,
}

impl Flags {
    /// The flags of a member that an operator adds.
    pub fn new(member: MemberId) -> Self {
        Self { name: name_of(member), is_existing: true, ..Self::default() }
    }

    pub fn of_founder(member: MemberId, count: usize) -> Self {
        Self { listed: initial_cluster(founders(count)), is_existing: false, ..Self::new(member) }
    }

    pub fn for_start(&self) -> StartFlags {
        StartFlags {
            auto_join: self.auto_join,
            is_existing: self.is_existing,
            restores: self.restore_from.is_some(),
            is_forced: self.is_forced,
            is_sole: self.listed.len() == 1,
        }
    }

    /// The names and peer URLs of the other listed members.
    pub fn others(&self) -> impl Iterator<Item = (&String, &Vec<String>)> {
        self.listed.iter().filter(|(name, _)| **name != self.name)
    }

    /// The ids with which this host would found a cluster.
    pub fn identity(&self) -> Identity {
        Identity { cluster: self.plan().cluster, member: self.id_at(&self.listed[&self.name]) }
    }

    pub fn founders(&self) -> Vec<(MemberId, Vec<String>)> {
        self.listed.values().map(|urls| (self.id_at(urls), urls.clone())).collect()
    }

    /// The cluster that this host would found.
    pub fn plan(&self) -> Plan {
        let hash =
            || seat(&self.token.to_string(), &String::from_iter(self.listed.values().flatten().cloned()));
        let cluster = if self.token == 0 { CLUSTER } else { ClusterId(hash().into()) };
        Plan { cluster, restores: self.restore_from.is_some() }
    }

    /// A real id is a hash of the token and the URLs. A small number is easier to read in a trace.
    fn id_at(&self, urls: &[String]) -> MemberId {
        let address = (1..ADDRESSES).find(|address| peer_urls(MemberId(*address), 0) == urls);
        MemberId(self.token * ADDRESSES + address.expect("a founder has not moved yet"))
    }
}
