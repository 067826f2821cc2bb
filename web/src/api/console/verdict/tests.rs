//! Verdicts on three members. m1 serves the request, and m2 leads.

use super::{Evidence, Kind, Level, Verdict, judge};
use crate::{
    api::console::stopping::Health,
    observe::observations::{
        json::HexId,
        reports::{Gathered, Report},
        symptoms::{BackupHealth, ExpiringCertificate, NewTerm, Symptoms},
    },
};
use quorate_core::{
    command::{Alarm, AlarmKind},
    history::Fork,
    types::{MemberId, entry::Configuration},
};

struct Case {
    reports: Gathered,
    alarms: Vec<Alarm>,
    unstarted: Vec<MemberId>,
    is_root: bool,
}

fn new_terms(terms: impl Iterator<Item = u64>, is_handover: bool) -> Vec<NewTerm> {
    terms.map(|term| NewTerm { term, is_handover }).collect()
}

/// A healthy cluster under a heavy load.
fn busy() -> Case {
    let report = |id: u64| {
        let peers = (1..=3).filter(move |peer| *peer != id).map(|peer| HexId(MemberId(peer)));
        Report {
            leader: Some(HexId(MemberId(2))),
            commit_index: 900_000,
            applied_index: 880_000,
            db_bytes: 500,
            quota_bytes: 1_000,
            connected_peers: peers.clone().collect(),
            symptoms: Symptoms {
                fsync_ms: 20.0,
                round_trips_ms: peers.map(|peer| (peer, 15.0)).collect(),
                request_ms: 40.0,
                pending: 300.0,
                new_terms: new_terms(1..=3, false),
                earlier_commit_index: 700_000,
                busiest_client: Some(("user bob".into(), 7_500.0)),
                busiest_writer: Some(("user eve".into(), 8e6)),
                ..Symptoms::default()
            },
            ..Report::default()
        }
    };
    Case {
        reports: (1..=3).map(|id| (MemberId(id), Ok(report(id)))).collect(),
        alarms: Vec::new(),
        unstarted: Vec::new(),
        is_root: true,
    }
}

impl Case {
    fn with(mut self, members: &[u64], change: impl Fn(&mut Report)) -> Self {
        for id in members {
            change(self.reports.get_mut(&MemberId(*id)).unwrap().as_mut().unwrap());
        }
        self
    }

    /// The member sends no report, but answers pings.
    fn unreported(mut self, id: u64) -> Self {
        self.reports.insert(MemberId(id), Err("no answer".into()));
        self
    }

    fn silent(mut self, id: u64) -> Self {
        for report in self.reports.values_mut().flatten() {
            report.symptoms.round_trips_ms.retain(|(peer, _)| peer.0 != MemberId(id));
        }
        self.unreported(id)
    }

    fn slow_pings(self, from: u64, to: u64) -> Self {
        self.with(&[from], |report| report.symptoms.round_trips_ms.insert(0, (HexId(MemberId(to)), 600.0)))
    }

    fn verdict(self) -> Verdict {
        let configuration =
            Configuration { voters: (1..=3).map(MemberId).collect(), ..Configuration::default() };
        let name = |id: MemberId| format!("m{}", id.0);
        let health =
            Health { configuration: &configuration, reports: &self.reports, asked: MemberId(1), name: &name };
        judge(&Evidence {
            health: &health,
            alarms: self.alarms,
            unstarted: self.unstarted,
            is_root: self.is_root,
            auto_join: false,
            level: Default::default(),
            fullest: None,
        })
    }

    #[track_caller]
    fn finds(self, level: Level, kinds: &[Kind], words: &str) {
        let verdict = self.verdict();
        let found: Vec<Kind> = verdict.findings.iter().map(|finding| finding.kind).collect();
        assert!(verdict.level == level && found == kinds && verdict.summary.contains(words), "{verdict:#?}");
    }
}

#[test]
fn a_busy_cluster_is_healthy() {
    busy().finds(Level::Healthy, &[], "All 3 members answer, and m2 is the leader.");
    busy().finds(Level::Healthy, &[], "The busiest client is user bob");
}

#[test]
fn many_requests_that_wait_mostly_for_each_other_are_a_flood() {
    let fast_machines = busy().with(&[1], |report| {
        report.symptoms.fsync_ms = 1.0;
        report.symptoms.round_trips_ms[0].1 = 2.0;
    });
    fast_machines.finds(Level::Warning, &[Kind::Overload], "m1 is overloaded: 300 requests");
}

#[test]
fn missing_members_are_named() {
    busy().silent(3).finds(Level::Warning, &[Kind::MemberDown], "m3 does not answer");
    busy().silent(2).finds(Level::Critical, &[Kind::NoLeader, Kind::MemberDown], "has not elected");
    let alone = busy().with(&[1], |report| report.leader = Some(HexId(MemberId(1)))).silent(2).silent(3);
    alone.finds(Level::Critical, &[Kind::NoLeader], "m2 and m3 do not answer");
}

#[test]
fn a_member_that_has_never_started_is_not_reported_as_down() {
    let added = Case { unstarted: vec![MemberId(3)], ..busy() }.silent(3);
    added.finds(Level::Warning, &[Kind::MemberUnstarted], "m3 has not started yet. The cluster stops if one");
}

#[test]
fn a_leader_behind_a_bad_link_is_not_reported_as_down() {
    busy().slow_pings(1, 2).unreported(2).finds(Level::Warning, &[Kind::SlowLink], "between m1 and m2:");
    let cut = busy().with(&[1], |report| report.connected_peers = vec![HexId(MemberId(3))]);
    cut.unreported(2).finds(Level::Warning, &[Kind::Disconnected], "between m1 and m2.");
}

#[test]
fn members_that_refuse_only_new_connections_are_not_reported_as_down() {
    for leader in [1, 2] {
        let led = busy().with(&[1], |report| report.leader = Some(HexId(MemberId(leader))));
        let words =
            "m2 and m3 answer pings on open connections, but not a new connection from m1: no answer.";
        led.unreported(2).unreported(3).finds(Level::Warning, &[Kind::NewConnections], words);
    }
    busy().silent(3).unreported(2).finds(
        Level::Warning,
        &[Kind::MemberDown, Kind::NewConnections],
        "m3 does",
    );
}

#[test]
fn a_finding_claims_nothing_about_members_without_a_report() {
    busy().silent(2).silent(3).finds(Level::Critical, &[Kind::NoLeader], "reads fail at m1.");
    let slow = || busy().with(&[1], |report| report.symptoms.fsync_ms = 400.0);
    for case in [slow().silent(2).silent(3), slow().unreported(3)] {
        let findings = case.verdict().findings;
        let disk = findings.iter().find(|found| found.kind == Kind::SlowDisk).unwrap();
        assert_eq!(disk.cause, "The disk of m1 is slow: an fsync takes 400 ms.");
    }
}

#[test]
fn handovers_are_no_elections_even_if_a_member_has_missed_them() {
    let moved = busy()
        .with(&[1], |report| report.symptoms.new_terms = new_terms(4..=9, true))
        .with(&[3], |report| report.symptoms.new_terms = new_terms(1..=9, false));
    moved.finds(Level::Healthy, &[], "All 3 members answer");
}

#[test]
fn an_alarm_for_space_says_whether_the_data_is_still_at_its_quota() {
    let raised = || Case { alarms: vec![Alarm { member: MemberId(1), kind: AlarmKind::NoSpace }], ..busy() };
    raised().finds(Level::Critical, &[Kind::Alarm], "well below its quota now");
    raised().with(&[3], |report| report.db_bytes = 990).finds(Level::Critical, &[Kind::Alarm], "has reached");
}

#[test]
fn slow_disks_are_not_blamed_on_links_or_clients() {
    let slow = |members: &[u64]| {
        let waiting = busy().slow_pings(2, 3).with(&[2], |report| report.symptoms.request_ms = 800.0);
        waiting.with(members, |report| report.symptoms.fsync_ms = 400.0)
    };
    slow(&[1, 3]).finds(
        Level::Warning,
        &[Kind::SlowDisk],
        "Writes are slow because of the disks of m1 and m3",
    );
    slow(&[3]).finds(Level::Warning, &[Kind::SlowDisk], "The disk of m3 is slow: an fsync takes 400 ms");
    slow(&[3]).slow_pings(3, 2).finds(Level::Warning, &[Kind::SlowDisk, Kind::SlowLink], "m3");
    let hung = busy().with(&[1, 3], |report| report.symptoms.stalled_ms = 8_000);
    hung.finds(Level::Critical, &[Kind::SlowDisk], "hangs for at least 8 s");
}

#[test]
fn a_fork_is_no_reason_to_replace_the_side_that_leads() {
    let forked =
        |members| busy().with(members, |report| report.symptoms.fork = Some(Fork::WentBack(MemberId(1))));
    forked(&[3]).finds(Level::Warning, &[Kind::Diverged], "m3 went back to an old disk");
    forked(&[2]).finds(Level::Healthy, &[], "m2 is the leader");
    forked(&[2, 3]).finds(Level::Healthy, &[], "m2 is the leader");
}

#[test]
fn each_symptom_of_a_member_has_its_finding() {
    let warns = |change: fn(&mut Report), kind: Kind, words: &str| {
        busy().with(&[3], change).finds(Level::Warning, &[kind], words)
    };
    warns(|report| report.is_diverged = true, Kind::Diverged, "m3");
    warns(|report| report.leader = None, Kind::Disconnected, "m3 does not follow the leader m2");
    warns(|report| report.applied_index = 600_000, Kind::Lag, "300000 committed entries");
    warns(|report| report.symptoms.new_terms = new_terms(1..=4, false), Kind::Elections, "4 times");
    warns(|report| report.db_bytes = 850, Kind::Quota, "85 %");
    warns(|report| report.symptoms.full_in_s = Some(600.0), Kind::Quota, "in about 10 minutes");
    warns(|report| report.symptoms.request_ms = 200.0, Kind::Overload, "user bob");
    warns(
        |report| {
            let symptoms = &mut report.symptoms;
            symptoms.bulk_waits_per_s = 9.0;
            symptoms.pending = 4.0;
            symptoms.request_ms = 120.0;
        },
        Kind::Overload,
        "user eve",
    );
    warns(
        |report| report.symptoms = Symptoms { request_ms: 900.0, ..Symptoms::default() },
        Kind::SlowRequests,
        "900 ms",
    );
}

#[test]
fn alarms_and_expired_certificates_are_critical() {
    let alarms = [1, 3].map(|id| Alarm { member: MemberId(id), kind: AlarmKind::NoSpace }).to_vec();
    let full = Case { alarms, ..busy() }.with(&[1], |report| report.db_bytes = 1_000);
    full.finds(Level::Critical, &[Kind::Alarm], "raised for m1 and m3");
    let expiring = |left_s: i64| {
        busy().with(&[3], |report| {
            report.symptoms.certificate = Some(ExpiringCertificate { left_s, file: "a.pem".into() })
        })
    };
    expiring(3 * 86_400).finds(Level::Warning, &[Kind::Certificate], "a.pem of m3 expires in 3 days");
    expiring(-5).finds(Level::Critical, &[Kind::Certificate], "expired 5 s ago");
}

#[test]
fn a_verdict_names_clients_only_to_root() {
    for is_root in [true, false] {
        let case = Case { is_root, ..busy() }.with(&[1], |report| {
            report.symptoms.rejected_per_s = 50.0;
            report.symptoms.full_in_s = Some(60.0);
        });
        let text = format!("{:?}", case.verdict());
        assert_eq!([text.contains("user bob"), text.contains("user eve")], [is_root; 2]);
    }
}

#[test]
fn the_verdict_includes_backups_restores_and_replacements() {
    let kinds = |behind_ms, is_refused, age_ms| {
        let case = busy().with(&[2], |report| {
            report.symptoms.backup = Some(BackupHealth { behind_ms, is_refused, ..BackupHealth::default() });
            report.symptoms.restored = Some((age_ms, 7));
            report.symptoms.replaced = Some((age_ms, "m3".into()));
        });
        Vec::from_iter(case.verdict().findings.iter().map(|found| found.kind))
    };
    assert_eq!(kinds(2_000, false, 3_600_000), []);
    assert_eq!(kinds(30_000, false, 3_600_000), [Kind::BackupBehind]);
    assert_eq!(kinds(0, true, 5_000), [Kind::BackupRefused, Kind::Restored, Kind::Replaced]);
    let failing = busy().with(&[2], |report| {
        report.symptoms.backup = Some(BackupHealth { failing_ms: 900_000, ..BackupHealth::default() });
    });
    assert_eq!(failing.verdict().findings[0].kind, Kind::BackupBehind);
    let went_back = busy().with(&[2, 3], |report| report.symptoms.is_superseded = true);
    assert_eq!(went_back.verdict().findings[0].kind, Kind::Alarm);
    let only_a_follower = busy().with(&[1], |report| report.symptoms.backup = Some(BackupHealth::default()));
    assert_eq!(only_a_follower.verdict().findings[0].kind, Kind::BackupBehind);
}

#[test]
fn a_new_leader_does_not_make_a_late_backup_healthy() {
    let causes = |previous: BackupHealth, leader: BackupHealth| {
        let case = busy()
            .with(&[1], |report| report.symptoms.backup = Some(previous.clone()))
            .with(&[2], |report| report.symptoms.backup = Some(leader.clone()));
        Vec::from_iter(case.verdict().findings.into_iter().map(|found| found.cause)).concat()
    };
    let unknown = |behind_ms| BackupHealth { behind_ms, is_unknown: true, ..BackupHealth::default() };
    let late =
        || BackupHealth { behind_ms: 90_000, error: Some("no space".into()), ..BackupHealth::default() };
    assert_eq!(causes(BackupHealth::default(), unknown(1_000)), "");
    assert_eq!(causes(late(), BackupHealth::default()), "");
    assert!(causes(late(), unknown(1_000)).ends_with("Its last error: no space."));
    assert!(causes(unknown(0), BackupHealth { error: late().error, ..unknown(0) }).contains("no space"));
    assert!(causes(unknown(0), unknown(5_000)).contains("neither found nor saved"));
    assert!(
        causes(unknown(0), BackupHealth { is_broken: true, ..BackupHealth::default() })
            .contains("may not restore")
    );
}
