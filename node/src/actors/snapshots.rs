//! Logs and metrics of snapshots, and of differences between the states of members. If etcd has the same
//! metric, Quorate uses etcd's name for it.

use prometheus_client::{
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::{Registry, Unit},
};
use quorate_core::{
    member::{DigestEvent, SnapshotEvent},
    types::MemberId,
};
use quorate_web::{Event, HexId, Observations};
use std::{collections::BTreeMap, time::Instant};

type Labels = [(&'static str, String); 1];

/// Durations of whole snapshots.
#[derive(Clone, Debug)]
struct Seconds(Family<Labels, Histogram, fn() -> Histogram>);

impl Default for Seconds {
    fn default() -> Self {
        // The buckets of etcd, from 0.1 s to 1 min.
        Self(Family::new_with_constructor(|| Histogram::new(exponential_buckets(0.1, 2.0, 10))))
    }
}

impl Seconds {
    fn observe(&self, labels: &Labels, since: Option<Instant>) {
        if let Some(since) = since {
            self.0.get_or_create(labels).observe(since.elapsed().as_secs_f64());
        }
    }
}

/// Metrics. Clones share their values.
#[derive(Clone, Debug, Default)]
pub struct SnapshotMetrics {
    send_success: Family<Labels, Counter>,
    send_failures: Family<Labels, Counter>,
    sending: Family<Labels, Gauge>,
    send_seconds: Seconds,
    sent_bytes: Counter,
    receive_success: Family<Labels, Counter>,
    receive_failures: Family<Labels, Counter>,
    receiving: Family<Labels, Gauge>,
    receive_seconds: Seconds,
    received_bytes: Counter,
    /// 1 while a complete snapshot replaces the state of this member.
    installing: Gauge,
    installed: Counter,
    differed: Counter,
    undecided: Counter,
    /// Start times of current transfers.
    begun: BTreeMap<MemberId, Instant>,
    from: Option<(MemberId, Instant)>,
}

fn to(member: MemberId) -> Labels {
    [("To", member.to_string())]
}

fn from(member: MemberId) -> Labels {
    [("From", member.to_string())]
}

fn milliseconds(since: Option<Instant>) -> u64 {
    since.map_or(0, |since| u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX))
}

impl SnapshotMetrics {
    /// Uses the names of etcd where it has the same metric.
    pub fn register(&self, metrics: &mut Registry) {
        metrics.register("etcd_network_snapshot_send_success", "Snapshots sent", self.send_success.clone());
        metrics.register(
            "etcd_network_snapshot_send_failures",
            "Failed transfers of snapshots",
            self.send_failures.clone(),
        );
        metrics.register(
            "etcd_network_snapshot_send_inflights_total",
            "Snapshots being sent",
            self.sending.clone(),
        );
        metrics.register(
            "etcd_network_snapshot_receive_success",
            "Snapshots received and installed",
            self.receive_success.clone(),
        );
        metrics.register(
            "etcd_network_snapshot_receive_failures",
            "Snapshots that arrived damaged or could not be stored",
            self.receive_failures.clone(),
        );
        metrics.register(
            "etcd_network_snapshot_receive_inflights_total",
            "Snapshots being received",
            self.receiving.clone(),
        );
        metrics.register(
            "etcd_network_snapshot_send_total_duration_seconds",
            "Duration of sending a snapshot",
            self.send_seconds.0.clone(),
        );
        metrics.register(
            "etcd_network_snapshot_receive_total_duration_seconds",
            "Duration of receiving and installing a snapshot",
            self.receive_seconds.0.clone(),
        );
        metrics.register(
            "etcd_server_snapshot_apply_in_progress_total",
            "Whether a received snapshot is being installed: 1 is yes",
            self.installing.clone(),
        );
        metrics.register_with_unit(
            "quorate_snapshot_sent",
            "Bytes of snapshots sent",
            Unit::Bytes,
            self.sent_bytes.clone(),
        );
        metrics.register_with_unit(
            "quorate_snapshot_received",
            "Bytes of snapshots received",
            Unit::Bytes,
            self.received_bytes.clone(),
        );
        metrics.register("quorate_snapshot_installed", "Snapshots installed", self.installed.clone());
        metrics.register(
            "quorate_state_differed",
            "Times that this member requested a snapshot because its state differed from a quorum or could \
             not be read",
            self.differed.clone(),
        );
        metrics.register(
            "quorate_state_undecided",
            "Times that the states of the members differed without a majority",
            self.undecided.clone(),
        );
    }

    pub(super) fn note_digest(&self, notice: &DigestEvent, observations: &Observations) {
        match notice {
            DigestEvent::Diverged(of) => {
                self.differed.inc();
                observations.add(Event::StateDamaged);
                tracing::error!(
                    target: "quorate", compared = %of,
                    "the state of this member differs from a quorum of members; it serves no requests \
                     until it has received a snapshot"
                );
            }
            DigestEvent::Unreadable(reason) => {
                observations.add(Event::StateDamaged);
                tracing::error!(
                    target: "quorate", error = reason,
                    "cannot read the state store; requesting a snapshot from another member"
                );
            }
            DigestEvent::Undecided(of) => {
                self.undecided.inc();
                tracing::error!(
                    target: "quorate", compared = %of,
                    "the states of the members differ, and no quorum agrees; raising the CORRUPT alarm"
                );
            }
        }
    }

    /// Counts and logs a step of a snapshot transfer.
    pub fn note(&mut self, notice: &SnapshotEvent, observations: &Observations) {
        match notice {
            SnapshotEvent::Sending { to: member, last } => {
                self.begun.insert(*member, Instant::now());
                self.sending.get_or_create(&to(*member)).set(1);
                tracing::info!(
                    target: "quorate", remote_peer_id = %member, applied = %last,
                    "sending database snapshot"
                );
            }
            SnapshotEvent::SentChunk { bytes, .. } => drop(self.sent_bytes.inc_by(*bytes as u64)),
            SnapshotEvent::SendingEnded { to: member, over } => {
                let begun = self.begun.remove(member);
                let took_ms = milliseconds(begun);
                self.sending.get_or_create(&to(*member)).set(0);
                observations.add(Event::SnapshotSent { member: HexId(*member), took_ms, is_complete: *over });
                if *over {
                    self.send_success.get_or_create(&to(*member)).inc();
                    self.send_seconds.observe(&to(*member), begun);
                    tracing::info!(
                        target: "quorate", remote_peer_id = %member, took_ms,
                        "sent database snapshot"
                    );
                } else {
                    self.send_failures.get_or_create(&to(*member)).inc();
                    tracing::warn!(
                        target: "quorate", remote_peer_id = %member, took_ms,
                        "snapshot transfer aborted: the receiver stopped storing chunks, or the state is damaged"
                    );
                }
            }
            SnapshotEvent::Receiving { from: member, last, resumed } => {
                self.ended();
                self.from = Some((*member, Instant::now()));
                self.receiving.get_or_create(&from(*member)).set(1);
                tracing::info!(
                    target: "quorate", remote_peer_id = %member, applied = %last, resumed,
                    "receiving database snapshot"
                );
            }
            SnapshotEvent::ReceivedChunk { bytes, last } => {
                self.received_bytes.inc_by(*bytes as u64);
                self.installing.set((*last).into());
            }
            SnapshotEvent::ReceivedBad { from: member, what } => {
                self.receive_failures.get_or_create(&from(*member)).inc();
                tracing::error!(
                    target: "quorate", remote_peer_id = %member, error = what,
                    "received a damaged snapshot; requesting the damaged part again"
                );
            }
            SnapshotEvent::NotStored { reason } => {
                if let Some(member) = self.ended() {
                    self.receive_failures.get_or_create(&from(member)).inc();
                }
                tracing::error!(
                    target: "quorate", error = reason,
                    "could not store a database snapshot; requesting the snapshot again"
                );
            }
            SnapshotEvent::NotNeeded { last } => {
                self.ended();
                tracing::info!(
                    target: "quorate", applied = %last,
                    "stopped receiving a database snapshot that is no longer needed"
                );
            }
            SnapshotEvent::Installed { last, state } => {
                let begun = self.from.map(|(_, since)| since);
                let took_ms = milliseconds(begun);
                if let Some(member) = self.ended() {
                    self.receive_success.get_or_create(&from(member)).inc();
                    self.receive_seconds.observe(&from(member), begun);
                }
                self.installed.inc();
                observations.add(Event::SnapshotInstalled { took_ms });
                tracing::info!(
                    target: "quorate", applied = %last, state = state.0, took_ms,
                    "applied database snapshot"
                );
            }
        }
    }

    /// Ends the current reception, and returns the sender.
    fn ended(&mut self) -> Option<MemberId> {
        self.installing.set(0);
        let (member, _) = self.from.take()?;
        self.receiving.get_or_create(&from(member)).set(0);
        Some(member)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prometheus_client::encoding::text::encode_registry;
    use quorate_core::types::{LogId, LogIndex, StateNumber, Term};

    #[test]
    fn snapshot_metrics_report_progress_and_duration() {
        let mut metrics = SnapshotMetrics::default();
        let mut registry = Registry::default();
        metrics.register(&mut registry);
        let member = MemberId(2);
        let last = LogId { term: Term(3), index: LogIndex(9) };
        for (notice, installing, received) in [
            (SnapshotEvent::Receiving { from: member, last, resumed: false }, 0, false),
            (SnapshotEvent::ReceivedChunk { bytes: 5, last: false }, 0, false),
            (SnapshotEvent::ReceivedChunk { bytes: 5, last: true }, 1, false),
            (SnapshotEvent::Installed { last, state: StateNumber(2) }, 0, true),
            (SnapshotEvent::Sending { to: member, last }, 0, true),
            (SnapshotEvent::SendingEnded { to: member, over: true }, 0, true),
        ] {
            metrics.note(&notice, &Observations::default());
            let mut text = String::new();
            encode_registry(&mut text, &registry).unwrap();
            assert!(
                text.contains(&format!("etcd_server_snapshot_apply_in_progress_total {installing}\n")),
                "{notice:?}\n{text}"
            );
            let count = r#"etcd_network_snapshot_receive_total_duration_seconds_count{From="2"} 1"#;
            assert_eq!(text.contains(count), received, "{notice:?}\n{text}");
            let sent = matches!(notice, SnapshotEvent::SendingEnded { .. });
            assert_eq!(
                text.contains(r#"etcd_network_snapshot_send_total_duration_seconds_count{To="2"} 1"#),
                sent,
                "{notice:?}\n{text}"
            );
        }
    }
}
