//! Findings about members that do not take part in the cluster, and about alarms.

use super::{
    capacity::QUOTA_WARNING,
    evidence::{Evidence, SLOW_LINK_MS},
    finding::{Finding, Kind, plural},
};
use crate::observe::observations::json::HexId;
use quorate_core::{command::AlarmKind, consensus::Trouble, history::Fork, types::MemberId};
use std::collections::BTreeSet;

/// Elections in five minutes that are normal: killing three members one after the other can need three.
pub(super) const ELECTIONS_MAX: usize = 3;

pub(super) fn no_leader(evidence: &Evidence<'_>) -> Option<Finding> {
    let down = evidence.down();
    let voters = evidence.health.configuration.voters.len();
    // A leader without a majority has only not noticed yet.
    let (reason, next_step) = if evidence.spare_voters(&[]).is_none() {
        (
            format!("{}, and a leader needs {} of {voters} voters", silent(evidence, &down), voters / 2 + 1),
            "Start the missing members. If they run, ask one of them, and check the network between the peer \
             URLs. If all members have new addresses, give one its old address again, and run `quorate member update` \
             there for each other one. If that is impossible, or the members are lost for good, see `quorate recover --help`.",
        )
    } else if evidence.leader().is_none() {
        (
            "A majority answers, but has not elected a leader".to_owned(),
            "Wait a few seconds for the election. If it fails, read the logs of the members, and check their \
             disks and the network between the peer URLs.",
        )
    } else {
        return None;
    };
    // The silent members may be a working majority behind a partition.
    let place = evidence.list(&evidence.those(|_| true));
    let cause =
        format!("{reason}. Writes and linearizable reads fail at {place}.{}", why_unreached(evidence, &down));
    Some(Finding::new(Kind::NoLeader, evidence.names(&down), cause, next_step))
}

fn silent(evidence: &Evidence<'_>, members: &[MemberId]) -> String {
    format!("{} {} not answer", evidence.list(members), plural(members, "does", "do"))
}

fn why_unreached(evidence: &Evidence<'_>, members: &[MemberId]) -> String {
    evidence.first_dial_error(&members.iter().map(|id| [evidence.health.asked, *id]).collect::<Vec<_>>())
}

/// A sentence about further failures; `None` without a majority.
fn margin(evidence: &Evidence<'_>) -> Option<String> {
    Some(match evidence.spare_voters(&[])? {
        _ if !evidence.down().iter().any(|id| evidence.health.configuration.is_voter(*id)) => {
            "All voters answer.".to_owned()
        }
        0 => "The cluster stops if one more voter fails.".to_owned(),
        spare => format!("The cluster stops if {} more voters fail.", spare + 1),
    })
}

pub(super) fn members_down(evidence: &Evidence<'_>) -> Option<Finding> {
    let mut down = evidence.down();
    down.retain(|id| !evidence.unstarted.contains(id));
    let next_step = if evidence.auto_join {
        "Start each missing member, or read its log and check its network. If its disk is lost, start it with an \
         empty one: it replaces itself."
    } else {
        "Start each missing member, or read its log and check its network. Replace a member that is lost for good: \
         `quorate member remove`, then `quorate member add`."
    };
    let cause =
        format!("{}. {}{}", silent(evidence, &down), margin(evidence)?, why_unreached(evidence, &down));
    (!down.is_empty()).then(|| Finding::new(Kind::MemberDown, evidence.names(&down), cause, next_step))
}

pub(super) fn members_unstarted(evidence: &Evidence<'_>) -> Option<Finding> {
    let mut members = evidence.down();
    members.retain(|id| evidence.unstarted.contains(id));
    let names = evidence.list(&members);
    let verb = plural(&members, "has", "have");
    let cause = format!("{names} {verb} not started yet. {}", margin(evidence)?);
    let next_step = "Start each new member. If it runs, read its log and compare its peer URLs with `quorate member \
                     list`. If it was added by mistake, run `quorate member remove`.";
    (!members.is_empty())
        .then(|| Finding::new(Kind::MemberUnstarted, evidence.names(&members), cause, next_step))
}

pub(super) fn diverged(evidence: &Evidence<'_>) -> Option<Finding> {
    let members = evidence.those(|report| report.is_diverged);
    let cause = format!("The data of {} differs from that of the majority.", evidence.list(&members));
    let next_step = "A diverged member serves no client until it has received correct data. Wait for this \
                     repair, then check the disk and the memory of its machine.";
    (!members.is_empty()).then(|| Finding::new(Kind::Diverged, evidence.names(&members), cause, next_step))
}

pub(super) fn disconnected(evidence: &Evidence<'_>) -> Option<Finding> {
    let links = evidence.links(|from, to| evidence.misses(from, to));
    let (members, cause) = if links.is_empty() {
        let leader = evidence.leader()?;
        let members = evidence.those(|report| report.leader != Some(HexId(leader)) && !report.stays_behind());
        let names = evidence.list(&members);
        let verb = plural(&members, "does", "do");
        (members, format!("{names} {verb} not follow the leader {}.", evidence.list(&[leader])))
    } else {
        (
            links.concat(),
            format!(
                "There is no connection {}.{}",
                evidence.between(&links),
                evidence.first_dial_error(&links)
            ),
        )
    };
    let next_step = "Check the network, the firewalls and the peer certificates of these members. Their logs \
                     have the reason for each failed connection.";
    (!members.is_empty())
        .then(|| Finding::new(Kind::Disconnected, evidence.names(&members), cause, next_step))
}

pub(super) fn one_way(evidence: &Evidence<'_>) -> Option<Finding> {
    // A round trip shows that the connection is older than the next attempt after a restart.
    let links = evidence.links(|from, to| {
        evidence.dial_error(from, to).is_some() && evidence.round_trip_ms(from, to).is_some_and(|ms| ms > 0.0)
    });
    let between = evidence.between(&links);
    let error = evidence.first_dial_error(&links);
    let cause =
        format!("Only one side can open connections {between}. The members still work together.{error}");
    let next_step =
        "Check the firewalls, the proxies and the DNS names for the peer URL that cannot be reached.";
    (!links.is_empty())
        .then(|| Finding::new(Kind::OneWayLink, evidence.names(&links.concat()), cause, next_step))
}

/// Members that have sent no report, although the asked member has a good link to them.
pub(super) fn new_connections(evidence: &Evidence<'_>) -> Option<Finding> {
    let asked = evidence.health.asked;
    let is_explained = |id: MemberId| {
        let round_trip_ms = evidence.round_trip_ms(asked, id);
        evidence.is_down(id)
            || evidence.misses(asked, id)
            || round_trip_ms.is_some_and(|ms| ms >= SLOW_LINK_MS || evidence.dial_error(asked, id).is_some())
    };
    let failed =
        evidence.health.reports.iter().filter_map(|(id, report)| Some((*id, report.as_ref().err()?)));
    let (members, errors): (Vec<_>, Vec<_>) = failed.filter(|(id, _)| !is_explained(*id)).unzip();
    let cause = format!(
        "{} {} pings on open connections, but not a new connection from {}: {}.",
        evidence.list(&members),
        plural(&members, "answers", "answer"),
        evidence.list(&[asked]),
        errors.first()?.trim_end_matches('.')
    );
    let next_step = "Restart no member, because it might not connect again. Check the peer certificates and their \
                     authorities, the firewalls, and the DNS names of the peer URLs. Corrected certificate files \
                     need no restart.";
    Some(Finding::new(Kind::NewConnections, evidence.names(&members), cause, next_step))
}

pub(super) fn lost_entries(evidence: &Evidence<'_>) -> Option<Finding> {
    let members = evidence.those(|report| report.symptoms.trouble == Some(Trouble::CommitStalls));
    let cause = format!(
        "{} recently gave up the lead: heartbeats reached the other members, but entries did not.",
        evidence.list(&members)
    );
    let next_step = "Large packets may get lost. Compare the MTU of these machines and of their network, and check \
                     its bandwidth.";
    (!members.is_empty()).then(|| Finding::new(Kind::LostEntries, evidence.names(&members), cause, next_step))
}

pub(super) fn elections(evidence: &Evidence<'_>) -> Option<Finding> {
    // A member that has missed the request for its vote does not know about a handover.
    let terms = |is_handover: bool| -> BTreeSet<u64> {
        let seen = evidence.answers().flat_map(|(_, report)| &report.symptoms.new_terms);
        seen.filter(|new| new.is_handover == is_handover).map(|new| new.term).collect()
    };
    let elections = terms(false).difference(&terms(true)).count();
    let cause = format!(
        "A leader was elected {elections} times in five minutes, not counting handovers. Writes wait during each \
         election."
    );
    let next_step = "Look for restarts and lost connections in the events of the console. If the network or the \
                     machines pause often, raise `--election-timeout`.";
    (elections > ELECTIONS_MAX).then(|| Finding::new(Kind::Elections, Vec::new(), cause, next_step))
}

pub(super) fn alarms(evidence: &Evidence<'_>) -> Vec<Finding> {
    let mut kinds: BTreeSet<AlarmKind> = evidence.alarms.iter().map(|alarm| alarm.kind).collect();
    // The member with the newer data takes no entries of the others, so its own state lacks their alarm.
    if evidence.answers().any(|(_, report)| report.symptoms.is_superseded) {
        kinds.insert(AlarmKind::Superseded);
    }
    let finding = |kind: AlarmKind| {
        // An alarm for the whole cluster has the member 0.
        let raised = evidence.alarms.iter().filter(|alarm| alarm.kind == kind && alarm.member != MemberId(0));
        let members: Vec<MemberId> = raised.map(|alarm| alarm.member).collect();
        let (reason, next_step) = if kind == AlarmKind::NoSpace && has_room(evidence) {
            (
                "The data is well below its quota now, but the alarm stays until it is disarmed. The cluster \
                 serves reads and deletes, but no puts.",
                "Run `quorate alarm disarm`.",
            )
        } else {
            explain_alarm(kind)
        };
        let mut finding = Finding::new(Kind::Alarm, evidence.names(&members), reason.into(), next_step);
        finding.title += &format!(" {}", kind.etcd_name());
        if !members.is_empty() {
            finding.cause += &format!(" The alarm was raised for {}.", evidence.list(&members));
        }
        if kind == AlarmKind::Superseded
            && let Some(loss) = evidence.answers().find_map(|(_, report)| report.symptoms.loss)
        {
            finding.cause += &format!(" Do not delete any data: {}.", loss.describe(|id| name(evidence, id)));
        }
        if kind.public() == AlarmKind::NoSpace && !has_room(evidence) {
            finding.cause += &super::filler::sentences(evidence);
        }
        finding
    };
    kinds.into_iter().map(finding).collect()
}

/// A member of another cluster has only its id.
fn name(evidence: &Evidence<'_>, member: MemberId) -> String {
    if evidence.health.configuration.contains(member) { evidence.list(&[member]) } else { member.to_string() }
}

/// Members that have forked alone. Their side has no quorum, so it has no alarm.
pub(super) fn forked(evidence: &Evidence<'_>) -> Option<Finding> {
    let members = evidence.those(|report| {
        matches!(report.symptoms.fork, Some(Fork::WentBack(_))) && !report.symptoms.is_superseded
    });
    // The signs last for some seconds after an operator has chosen this side, and has disarmed its alarm.
    if evidence.leader().is_some_and(|leader| members.contains(&leader)) {
        return None;
    }
    let cause = format!(
        "{} went back to an old disk, and {} other writes since.",
        evidence.list(&members),
        plural(&members, "has taken", "have taken")
    );
    let next_step = "Stop these members, and save their writes with `quorate snapshot save FILE --data-dir DIRECTORY`. \
                     Then move their data away, and replace them.";
    (!members.is_empty()).then(|| Finding::new(Kind::Diverged, evidence.names(&members), cause, next_step))
}

/// Whether each member reports enough room for more data.
fn has_room(evidence: &Evidence<'_>) -> bool {
    evidence.health.reports.values().all(|report| {
        report.as_ref().is_ok_and(|report| {
            report.symptoms.shortage.is_none()
                && (report.db_bytes as f64) < QUOTA_WARNING * report.quota_bytes as f64
        })
    })
}

/// The reason for an alarm, and the next step.
pub(in crate::api::console) fn explain_alarm(kind: AlarmKind) -> (&'static str, &'static str) {
    match kind {
        AlarmKind::NoSpace => (
            "The data has reached its quota. The cluster serves reads and deletes, but no puts.",
            "Delete keys, run `quorate compaction` with the newest revision, and then `quorate alarm disarm`. \
             Or restart the members with a higher `--quota-backend-bytes`, and then disarm the alarm.",
        ),
        AlarmKind::DiskFull => (
            "No majority of the members has room on its disks and in its memory. The cluster serves reads and \
             deletes, but no puts.",
            "Enlarge the disks or the memory, or delete keys and run `quorate compaction` with the newest revision. The leader \
             clears the alarm once a majority has room.",
        ),
        AlarmKind::Superseded => (
            "This cluster has gone back in time: a member, another cluster or the backup has newer data. It serves no \
             writes and no linearizable reads, and removes no member.",
            "Save a snapshot, and stop all members. Then run `quorate recover` on the member with the newer data, \
             restore the backup, or add these members to the other cluster. To keep this data instead, stop the \
             holder of the newer data or choose a new `--backup-to`, and run `quorate alarm disarm`.",
        ),
        AlarmKind::Corrupt => (
            "The states of the members differ, and no majority agrees on one. The cluster serves no writes.",
            "Compare the members with `quorate endpoint hashkv --cluster`. Replace each damaged member, or \
             restore a backup, and then run `quorate alarm disarm`.",
        ),
    }
}
