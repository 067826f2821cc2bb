//! The flags that describe this member and its cluster.

use super::{
    feature_gates::FeatureGates,
    flags::SECRET,
    notation::{Urls, ValueError, listen_urls, milliseconds, urls},
};
use crate::resolve::lead_to_same;
use anyhow::{Result, ensure};
use clap::Args;
use quorate_options::url::{NO_UNIX_PEERS, Url};
use std::{collections::BTreeMap, path::PathBuf};

/// Upper bound of `--election-timeout`, as in etcd.
const ELECTION_TIMEOUT_MAX_MS: u64 = 50_000;

#[derive(Args)]
pub(super) struct MemberFlags {
    /// Name of this member
    #[arg(long, default_value = "default")]
    pub name: String,
    /// Data directory [default: the value of --name, followed by .etcd]
    #[arg(long)]
    pub data_dir: Option<PathBuf>,
    /// Directory of the write-ahead log [default: inside the data directory]
    #[arg(long)]
    pub wal_dir: Option<PathBuf>,
    /// YAML or JSON file with all settings, in the format of etcd. Other flags and the environment are then
    /// ignored, but one that protects the data, such as --encryption-key-file, stops the start
    #[arg(long)]
    pub config_file: Option<PathBuf>,
    /// URLs to serve clients on, comma separated
    #[arg(long, default_value = "http://localhost:2379", value_parser = listen_urls)]
    pub listen_client_urls: Urls,
    /// URLs at which clients on other machines reach this member, comma separated
    #[arg(long, default_value = "http://localhost:2379", value_parser = urls)]
    pub advertise_client_urls: Urls,
    /// URLs to serve other members on, comma separated
    #[arg(long, default_value = "http://localhost:2380", value_parser = listen_urls)]
    pub listen_peer_urls: Urls,
    /// URLs to serve HTTP clients on, comma separated. --listen-client-urls then serves gRPC only
    #[arg(long, value_parser = listen_urls)]
    pub listen_client_http_urls: Option<Urls>,
    /// Set SO_REUSEPORT, so that another process can listen on the same ports
    #[arg(long)]
    pub socket_reuse_port: bool,
    /// Accepted for compatibility: SO_REUSEADDR is always set
    #[arg(long)]
    pub socket_reuse_address: bool,
    /// Lock the memory of this process, so that it is never swapped out
    #[arg(long)]
    pub memory_mlock: bool,
    /// Feature gates of etcd, as NAME=true, comma separated. Most of these features are always on; a gate
    /// without effect is logged at start
    #[arg(long, default_value = "", value_parser = FeatureGates::parse)]
    pub feature_gates: FeatureGates,
}

pub(super) const DEFAULT_TOKEN: &str = "etcd-cluster";

#[derive(Args)]
#[allow(rustdoc::bare_urls, reason = "the comments are the text of --help")]
pub(super) struct ClusterFlags {
    /// All members of the cluster by name and peer URL, as a=http://10.0.0.1:2380,b=http://10.0.0.2:2380.
    /// Used only while the data directory is empty [default: this member alone]
    #[arg(long, default_value = "")]
    pub initial_cluster: String,
    /// "new" to start a new cluster, "existing" to join a running cluster (run `etcdctl member add` first)
    #[arg(long, default_value = "new", value_parser = state)]
    pub initial_cluster_state: ClusterState,
    /// Join the members of --initial-cluster without `member add`, and replace this member if its data is
    /// lost or damaged. A new cluster starts only once all listed members run without data, and never with
    /// --initial-cluster-state=existing. Set this flag on all members, with an --initial-cluster-token that no
    /// other cluster has
    #[arg(long)]
    pub auto_join: bool,
    /// Name of the cluster, equal on all members. Prevents members of different clusters from connecting
    #[arg(long, default_value = DEFAULT_TOKEN, value_name = SECRET)]
    pub initial_cluster_token: String,
    /// URLs at which other members reach this member, comma separated
    #[arg(long, default_value = "http://localhost:2380", value_parser = urls)]
    pub initial_advertise_peer_urls: Urls,
    /// Milliseconds between two heartbeats of the leader
    #[arg(long, default_value = "100", value_parser = milliseconds)]
    pub heartbeat_interval: u64,
    /// Milliseconds without a heartbeat after which a follower starts an election; at least 5 heartbeat
    /// intervals
    #[arg(long, default_value = "1000", value_parser = milliseconds)]
    pub election_timeout: u64,
    /// Check whether an election can be won before starting one, so that a reconnecting member does not
    /// depose the leader
    #[arg(long, default_value = "true")]
    pub pre_vote: bool,
    /// Start the first election after half of the election timeout
    #[arg(long, default_value = "true")]
    pub initial_election_tick_advance: bool,
    /// Preference for this member as the leader, from 0 to 255. The leadership moves to the healthy member with
    /// the highest priority. With 0, this member leads only while no other member can
    #[arg(long, default_value = "1")]
    pub leader_priority: u8,
    /// Reject membership changes that could cost the cluster its quorum
    #[arg(long, default_value = "true")]
    pub strict_reconfig_check: bool,
    /// Maximum number of learners in the cluster
    #[arg(long, default_value = "1")]
    pub max_learners: usize,
    /// Recover from the permanent loss of the other members: continue as a cluster of one with this member's
    /// data. Acts once: later starts ignore the flag while it stays set
    #[arg(long)]
    pub force_new_cluster: bool,
    /// With --force-new-cluster: least number to add to the revision, so that no revision repeats; earlier revisions
    /// count as compacted. 0 keeps the history (default: 1000000000, or 0 if this member is alone already)
    #[arg(long, value_parser = bump_amount)]
    pub force_new_cluster_bump_amount: Option<i64>,
}

impl ClusterFlags {
    pub fn check_timing(&self) -> Result<()> {
        let heartbeat = self.heartbeat_interval;
        let election = self.election_timeout;
        ensure!(heartbeat > 0, "--heartbeat-interval must be >0 (set to 0ms)");
        ensure!(election > 0, "--election-timeout must be >0 (set to 0ms)");
        ensure!(
            election >= heartbeat.saturating_mul(5),
            "--election-timeout[{election}ms] should be at least as 5 times as \
             --heartbeat-interval[{heartbeat}ms]"
        );
        ensure!(
            election <= ELECTION_TIMEOUT_MAX_MS,
            "--election-timeout[{election}ms] is too long, and should be set less than \
             {ELECTION_TIMEOUT_MAX_MS}ms"
        );
        Ok(())
    }
}

/// `--initial-cluster-state`: whether to start a new cluster or to join a running one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClusterState {
    /// Without data, the member derives its id and that of the cluster from the flags.
    New,
    /// Without data, the member asks the running cluster for both ids.
    Existing,
}

fn state(text: &str) -> Result<ClusterState, ValueError> {
    match text {
        "new" => Ok(ClusterState::New),
        "existing" => Ok(ClusterState::Existing),
        _ => Err(ValueError::Invalid("invalid value".into())),
    }
}

/// Both the revision and this number are limited, so that their sum has no overflow.
fn bump_amount(text: &str) -> Result<i64, ValueError> {
    match text.parse().map_err(|_| ValueError::Syntax)? {
        amount if (0..1 << 62).contains(&amount) => Ok(amount),
        _ => Err(ValueError::Invalid("must be from 0 to 2^62".into())),
    }
}

/// The reason why `--initial-cluster` describes no cluster with this member.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InitialClusterError {
    /// The value is not a list of `NAME=URL`.
    #[error("invalid value {text:?} for flag -initial-cluster: {reason}")]
    Syntax {
        /// The whole value of the flag.
        text: String,
        /// The part that is invalid, and why.
        reason: String,
    },
    /// Members cannot reach each other over Unix sockets.
    #[error("--initial-cluster has {member}={url}. {NO_UNIX_PEERS}")]
    UnixPeer {
        /// The name before the URL.
        member: String,
        /// The URL of the socket.
        url: Url,
    },
    /// The list lacks this member.
    #[error(
        "couldn't find local name {name:?} in the initial cluster configuration (--name is {name:?}, \
         --initial-cluster names {})", names.join(", ")
    )]
    NotListed {
        /// The value of `--name`.
        name: String,
        /// The names in the list.
        names: Vec<String>,
    },
    /// The list has other addresses for this member than it advertises.
    #[error(
        "--initial-cluster has {name}={listed} but --initial-advertise-peer-urls={advertised}; both must \
         resolve to the same addresses"
    )]
    DifferentUrls {
        /// The value of `--name`.
        name: String,
        /// Its URLs in the list.
        listed: String,
        /// The value of `--initial-advertise-peer-urls`.
        advertised: String,
    },
    /// A URL, and the names of two members that have it.
    #[error("duplicate URL {0} in --initial-cluster: used by {1} and by {2}")]
    DuplicateUrl(Url, String, String),
    /// The names of two members, and the id that both would get.
    #[error("--initial-cluster gives {0:?} and {1:?} the same URLs, so both would be member {2}")]
    DuplicateId(String, String, quorate_core::types::MemberId),
}

/// The members that `--initial-cluster` names, with their peer URLs; without it, the member `name` alone.
///
/// # Errors
/// Invalid URLs, a member that the others could not connect to, or a member `name` that is missing or has
/// other URLs than `advertised`.
pub fn initial_cluster(
    text: &str,
    name: &str,
    advertised: &[Url],
) -> Result<BTreeMap<String, Vec<Url>>, InitialClusterError> {
    let mut members: BTreeMap<String, Vec<Url>> = BTreeMap::new();
    if text.is_empty() {
        members.insert(name.to_owned(), advertised.to_vec());
        return Ok(members);
    }
    let syntax = |reason| InitialClusterError::Syntax { text: text.to_owned(), reason };
    for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
        let (member, url) = part
            .split_once('=')
            .filter(|(member, url)| !member.is_empty() && !url.is_empty())
            .ok_or_else(|| syntax(format!("{part:?} is not of the form NAME=URL")))?;
        members.entry(member.to_owned()).or_default().push(Url::parse(url).map_err(syntax)?);
    }
    for urls in members.values_mut() {
        urls.sort();
        urls.dedup();
    }
    if members.len() > 1
        && let Some((member, urls)) = members.iter().find(|(_, urls)| urls.iter().all(Url::is_unix))
    {
        return Err(InitialClusterError::UnixPeer { member: member.clone(), url: urls[0].clone() });
    }
    let Some(own) = members.get(name) else {
        return Err(InitialClusterError::NotListed {
            name: name.to_owned(),
            names: members.into_keys().collect(),
        });
    };
    if !lead_to_same(own, advertised) {
        let join = |urls: &[Url]| urls.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
        let name = name.to_owned();
        let listed = join(own);
        let advertised = join(advertised);
        return Err(InitialClusterError::DifferentUrls { name, listed, advertised });
    }
    let mut owners: BTreeMap<&Url, &str> = BTreeMap::new();
    for (member, url) in members.iter().flat_map(|(member, urls)| urls.iter().map(move |url| (member, url))) {
        if let Some(other) = owners.insert(url, member) {
            return Err(InitialClusterError::DuplicateUrl(url.clone(), other.to_owned(), member.clone()));
        }
    }
    Ok(members)
}
