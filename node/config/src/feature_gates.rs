//! `--feature-gates`. Only the gate for the local address of peer connections has an effect in Quorate. Of
//! the other gated features of etcd, some are always on, and the rest do not exist here.

use super::notation::{ValueError, boolean};
use quorate_options::url::{Address, Url};
use std::{collections::BTreeMap, net::IpAddr};

/// The feature gates of etcd 3.7 with their stage, and whether Quorate always has the feature.
const KNOWN: [(&str, &str, bool); 11] = [
    ("AllAlpha", "ALPHA", false),
    ("AllBeta", "BETA", false),
    ("CompactHashCheck", "ALPHA", true),
    ("FastLeaseKeepAlive", "BETA", true),
    ("InitialCorruptCheck", "ALPHA", true),
    ("LeaseCheckpoint", "ALPHA", true),
    ("LeaseCheckpointPersist", "ALPHA", true),
    ("PriorityRequest", "ALPHA", false),
    ("SetMemberLocalAddr", "ALPHA", false),
    ("StopGRPCServiceOnDefrag", "ALPHA", false),
    ("TxnModeWriteWithSharedBuffer", "BETA", true),
];

/// The gates that have an effect. The first one that is set counts.
const LOCAL_ADDRESS: [&str; 2] = ["SetMemberLocalAddr", "AllAlpha"];

/// The gates that were set, by name.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FeatureGates(BTreeMap<&'static str, bool>);

impl FeatureGates {
    /// Parses `NAME=true,..`. Unknown names are errors.
    pub(super) fn parse(text: &str) -> Result<Self, ValueError> {
        let mut gates = BTreeMap::new();
        for part in text.split(',').map(str::trim).filter(|part| !part.is_empty()) {
            let (gate, value) = part
                .split_once('=')
                .ok_or_else(|| ValueError::Invalid(format!("missing bool value for {part}")))?;
            let gate = gate.trim();
            let value = value.trim();
            let is_on = boolean(value).map_err(|_| {
                let why = format_args!("strconv.ParseBool: parsing {value:?}: invalid syntax");
                ValueError::Invalid(format!("invalid value of {gate}={value}, err: {why}"))
            })?;
            let known = KNOWN.iter().find(|(known, ..)| *known == gate);
            let (gate, ..) =
                known.ok_or_else(|| ValueError::Invalid(format!("unrecognized feature gate: {gate}")))?;
            gates.insert(*gate, is_on);
        }
        Ok(Self(gates))
    }

    /// Warnings about gates that are set to a value other than the fixed one.
    pub(super) fn warnings(&self) -> impl Iterator<Item = String> {
        let known = KNOWN.iter().filter(|(gate, ..)| !LOCAL_ADDRESS.contains(gate));
        let idle = known.filter(|(gate, _, always)| self.0.get(gate).is_some_and(|is_on| is_on != always));
        idle.map(|(gate, _, always)| {
            format!("{gate}={} in --feature-gates has no effect in Quorate", !always)
        })
    }

    /// Every gate with its name, its stage, and whether this member has the feature.
    pub fn states(&self) -> impl Iterator<Item = (&'static str, &'static str, bool)> {
        KNOWN.into_iter().map(|(gate, stage, always)| match gate {
            "SetMemberLocalAddr" => (gate, stage, self.has_local_address()),
            _ => (gate, stage, always),
        })
    }

    fn has_local_address(&self) -> bool {
        LOCAL_ADDRESS.iter().find_map(|gate| self.0.get(gate)).is_some_and(|is_on| *is_on)
    }

    /// With `SetMemberLocalAddr`, as in etcd: the first address among the peer URLs of this member that other
    /// machines can reach.
    pub(super) fn local_peer_address(&self, peer_urls: &[Url]) -> Option<IpAddr> {
        let address = |url: &Url| match url.address() {
            Address::Tcp { host, .. } => host
                .parse()
                .ok()
                .filter(|address: &IpAddr| !address.is_loopback() && !address.is_unspecified()),
            Address::Unix(_) => None,
        };
        peer_urls.iter().find_map(address).filter(|_| self.has_local_address())
    }
}
