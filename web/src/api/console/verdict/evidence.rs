//! The input of a verdict, and the questions that several checks have about it.

use super::finding::list;
use crate::{
    api::console::{size::size_text, stopping::Health},
    observe::{
        load::stored::Fullest,
        observations::{json::HexId, reports::Report},
    },
};
use quorate_core::{cluster::feature_level::FeatureLevel, command::Alarm, types::MemberId};
use std::collections::BTreeSet;

/// A link is slow from this round trip on: the default interval of heartbeats.
pub(super) const SLOW_LINK_MS: f64 = 100.0;

pub(in crate::api::console) struct Evidence<'a> {
    pub health: &'a Health<'a>,
    pub alarms: Vec<Alarm>,
    /// The members that have never published their client URLs.
    pub unstarted: Vec<MemberId>,
    /// Whether the caller may see the names of clients.
    pub is_root: bool,
    /// Whether members replace themselves.
    pub auto_join: bool,
    /// The feature level of the cluster.
    pub level: FeatureLevel,
    /// Only for root, during the alarm NOSPACE.
    pub fullest: Option<&'a Fullest>,
}

impl Evidence<'_> {
    pub fn report(&self, member: MemberId) -> Option<&Report> {
        self.health.reports.get(&member)?.as_ref().ok()
    }

    pub fn answers(&self) -> impl Iterator<Item = (MemberId, &Report)> {
        self.health.reports.iter().filter_map(|(id, report)| Some((*id, report.as_ref().ok()?)))
    }

    pub fn those(&self, matches: impl Fn(&Report) -> bool) -> Vec<MemberId> {
        self.answers().filter(|(_, report)| matches(report)).map(|(id, _)| id).collect()
    }

    /// The report with the highest value among those of `members`; `None` without members.
    pub fn worst(&self, members: &[MemberId], value: impl Fn(&Report) -> f64) -> Option<&Report> {
        members
            .iter()
            .filter_map(|id| self.report(*id))
            .max_by(|one, other| value(one).total_cmp(&value(other)))
    }

    /// Whether `from` reports that it has no connection to `to`.
    pub fn misses(&self, from: MemberId, to: MemberId) -> bool {
        from != to && self.report(from).is_some_and(|report| !report.connected_peers.contains(&HexId(to)))
    }

    /// The reason why `from` cannot connect to `to`.
    pub fn dial_error(&self, from: MemberId, to: MemberId) -> Option<&str> {
        let errors = &self.report(from)?.symptoms.dial_errors;
        errors.iter().find(|(peer, _)| peer.0 == to).map(|(_, error)| error.as_str())
    }

    /// A sentence about the first failure to connect on these links; empty if none is known.
    pub fn first_dial_error(&self, links: &[[MemberId; 2]]) -> String {
        let mut directions = links.iter().flat_map(|&[one, other]| [(one, other), (other, one)]);
        let sentence = directions.find_map(|(from, to)| {
            let error = self.dial_error(from, to)?;
            Some(format!(" {} cannot connect to {}: {error}.", self.list(&[from]), self.list(&[to])))
        });
        sentence.unwrap_or_default()
    }

    /// `None` unless `to` answers the pings of `from`.
    pub fn round_trip_ms(&self, from: MemberId, to: MemberId) -> Option<f64> {
        let (_, ms) = self.report(from)?.symptoms.round_trips_ms.iter().find(|(peer, _)| peer.0 == to)?;
        (!self.misses(from, to)).then_some(*ms)
    }

    /// A report needs a new connection, but the members work over their open ones. So a member without a report is
    /// down only if it answers no pings either.
    pub fn is_down(&self, member: MemberId) -> bool {
        self.report(member).is_none()
            && self.answers().all(|(id, _)| self.round_trip_ms(id, member).is_none())
    }

    pub fn down(&self) -> Vec<MemberId> {
        self.health.reports.keys().copied().filter(|id| self.is_down(*id)).collect()
    }

    /// Also finds a leader behind a slow or broken link, by its followers.
    pub fn leader(&self) -> Option<MemberId> {
        let mut followed = self.answers().filter_map(|(_, report)| Some(report.leader?.0));
        let hidden = followed.find(|id| self.report(*id).is_none() && !self.is_down(*id));
        self.health.leader().map(|(id, _)| id).or(hidden)
    }

    /// The number of further voters that may fail if `members` and those that are down do not count. `None`
    /// if the others are no majority.
    pub fn spare_voters(&self, members: &[MemberId]) -> Option<usize> {
        let voters = &self.health.configuration.voters;
        let left = voters.iter().copied().filter(|id| !members.contains(id) && !self.is_down(*id));
        left.count().checked_sub(voters.len() / 2 + 1)
    }

    /// Whether `members` include a majority of the voters.
    pub fn is_majority(&self, members: &[MemberId]) -> bool {
        let voters = &self.health.configuration.voters;
        2 * members.iter().filter(|id| voters.contains(id)).count() > voters.len()
    }

    pub fn names(&self, members: &[MemberId]) -> Vec<String> {
        let names: BTreeSet<String> = members.iter().map(|id| (self.health.name)(*id)).collect();
        names.into_iter().collect()
    }

    pub fn list(&self, members: &[MemberId]) -> String {
        list(&self.names(members))
    }

    /// The links between members that are not down, if they match in either direction.
    pub fn links(&self, matches: impl Fn(MemberId, MemberId) -> bool) -> Vec<[MemberId; 2]> {
        let up: Vec<MemberId> = self.health.reports.keys().copied().filter(|id| !self.is_down(*id)).collect();
        let pairs = up.iter().flat_map(|&one| up.iter().map(move |&other| [one, other]));
        pairs.filter(|&[one, other]| one < other && (matches(one, other) || matches(other, one))).collect()
    }

    /// Such as "between m1 and m3, and between m2 and m3".
    pub fn between(&self, links: &[[MemberId; 2]]) -> String {
        let mut parts: Vec<String> =
            links.iter().map(|link| format!("between {}", self.list(link))).collect();
        parts.sort();
        parts.join(", and ")
    }

    /// A sentence about the client that writes the most bytes; empty if it writes less than `bytes_per_s_min`.
    pub fn busiest_writer(&self, bytes_per_s_min: f64) -> String {
        let writers = self.answers().filter_map(|(_, report)| report.symptoms.busiest_writer.as_ref());
        match writers.max_by(|one, other| one.1.total_cmp(&other.1)) {
            Some((name, rate)) if *rate >= bytes_per_s_min => {
                format!(
                    " The busiest writer is {}, with {} per second.",
                    self.client(name),
                    size_text(*rate as u64)
                )
            }
            _ => String::new(),
        }
    }

    pub fn client<'n>(&self, name: &'n str) -> &'n str {
        if self.is_root { name } else { "visible only to root" }
    }
}
