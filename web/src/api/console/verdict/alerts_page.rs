//! Generates the parts of docs/guides/alerts.md that the code knows: the tables of findings and of alarms, and the
//! quotation of its rules below the heading of each alert.

#[path = "../../../../../core/tests/support/pages.rs"]
mod pages;

use super::{
    availability::{ELECTIONS_MAX, explain_alarm},
    capacity::{HISTORY_BYTES, HISTORY_VERSIONS, QUOTA_CRITICAL, QUOTA_WARNING},
    durability::{BEHIND_MS, FAILING_MS, RECENT_MS, UNKNOWN_MS},
    evidence::SLOW_LINK_MS,
    finding::{Finding, Kind, Level, duration},
    speed::{
        BLOCKED_LOG_MS, FLOOD_FACTOR, FLOOD_REQUESTS, FLOOD_WAITS_PER_S, QUEUE_MS, QUEUE_REQUESTS,
        SLOW_REQUEST_MS, SLOW_SYNC_MS,
    },
};
use crate::{
    api::console::{reports::REPORT_TIMEOUT, size::size_text},
    observe::observations::symptoms::{FORECAST_FACTOR, NEW_TERM_MS},
};
use quorate_core::command::AlarmKind;
use std::fs;

#[test]
fn alerts_page_has_the_findings_alarms_and_rules_of_the_code() {
    let root = std::env::var("CARGO_MANIFEST_DIR").expect("run by cargo") + "/..";
    let path = format!("{root}/docs/guides/alerts.md");
    let page = fs::read_to_string(&path).unwrap();
    let rules = fs::read_to_string(format!("{root}/packaging/examples/alerts.yaml")).unwrap();
    let expected = with_table(&page, "| finding | condition | critical |", findings());
    let expected = with_table(&expected, "| alarm | cause and effect | next step |", alarms());
    let expected = with_rules(&expected, &rules);
    pages::assert_current(path, &expected);
}

fn with_table(page: &str, head: &str, rows: impl Iterator<Item = [String; 3]>) -> String {
    let (before, table) = page.split_once(head).expect(head);
    let after = table.split_once("\n\n").expect("the end of the table").1;
    let rows: String = rows.map(|cells| format!("| {} |\n", cells.join(" | "))).collect();
    format!("{before}{head}\n|---|---|---|\n{rows}\n{after}")
}

fn findings() -> impl Iterator<Item = [String; 3]> {
    Kind::ALL.iter().map(|&kind| {
        let critical = match kind {
            _ if Finding::new(kind, Vec::new(), String::new(), "").level == Level::Critical => {
                "always".into()
            }
            Kind::SlowDisk => "if no majority can write".into(),
            Kind::Quota => format!("from {:.0} %", QUOTA_CRITICAL * 100.0),
            Kind::Certificate => "once it has expired".into(),
            _ => String::new(),
        };
        [serde_json::to_string(&kind).unwrap().replace('"', "`"), condition(kind), critical]
    })
}

fn condition(kind: Kind) -> String {
    let time = |ms: u64| duration(ms as f64);
    match kind {
        Kind::NoLeader => "no member leads, or no majority answers. Members behind a partition may still work".into(),
        Kind::Alarm => "an [alarm](#quoratealarm) is raised".into(),
        Kind::MemberDown => {
            format!("a member does not answer within {} s, and answers no pings", REPORT_TIMEOUT.as_secs_f64())
        }
        Kind::MemberUnstarted => "a member is in the list of members, but has never started".into(),
        Kind::Diverged => "the data of a member differs from that of the majority; or a member \
                           [went back to an old disk](disasters.md#one-member-has-forked), and has taken other writes since"
            .into(),
        Kind::SlowDisk => format!("an fsync of the WAL takes {}, or hangs", duration(SLOW_SYNC_MS)),
        Kind::Disconnected => "two members have no connection, or a member does not follow the leader".into(),
        Kind::OneWayLink => "of two members, only one can open connections to the other".into(),
        Kind::NewConnections => "a member answers pings on its open connections, but not a new connection, for example \
                                 after its certificate was replaced by an untrusted one. Restart no member"
            .into(),
        Kind::LostEntries => {
            "a member has given up the lead within 60 election timeouts, because only its heartbeats arrived".into()
        }
        Kind::SlowLink => format!("a round trip between two members takes {}", duration(SLOW_LINK_MS)),
        Kind::StalledApply => "a committed entry waits for an election timeout, and at least 2 s".into(),
        Kind::DiskSpace => "the disk of a member has less than twice its \
                            [reserve](../design/storage.md#a-nearly-full-disk) free, or no room for a snapshot"
            .into(),
        Kind::Memory => {
            "the index of a member uses 30 % of [its memory](../design/storage.md#nearly-full-memory)".into()
        }
        Kind::History => format!(
            "there was no compaction in two hours, and the history has {HISTORY_VERSIONS} old versions or {}",
            size_text(HISTORY_BYTES)
        ),
        Kind::BlockedLog => format!("a line of the log has waited for {}", time(BLOCKED_LOG_MS)),
        Kind::Lag => "a member has not applied entries that were committed about 5 s ago".into(),
        Kind::Elections => format!(
            "a leader was elected more than {ELECTIONS_MAX} times in {}. Handovers, as for a planned stop or \
             `move-leader`, do not count",
            time(NEW_TERM_MS)
        ),
        Kind::Quota => format!(
            "the data uses {:.0} % of the quota. Or it has grown steadily for 12 s, a minute or an hour, and will fill \
             the quota within {FORECAST_FACTOR} times as long",
            QUOTA_WARNING * 100.0
        ),
        Kind::Overload => format!(
            "a member rejects requests because of its load, lets bulk work wait for its share {FLOOD_WAITS_PER_S} times \
             in a second, or has {QUEUE_REQUESTS} requests in progress that take {}, or {FLOOD_REQUESTS} that take \
             {FLOOD_FACTOR} times as long as an fsync and a round trip",
            duration(QUEUE_MS)
        ),
        Kind::SlowRequests => {
            format!("reads or writes take {}, and no other finding explains it", duration(SLOW_REQUEST_MS))
        }
        Kind::Certificate => "a certificate of a member, or its newest trusted authority, expires within 14 days. A \
                              certificate that was issued for less than 2 days is reported in the last fifth of its life"
            .into(),
        Kind::BackupBehind => format!(
            "the backup of `--backup-to` lacks the last {}, has lost objects or failed its trial restore, a part of it \
             has failed for {}, or only followers have this flag. A new leader has {} to find or save a backup. The \
             user root also sees the last error",
            time(BEHIND_MS),
            time(FAILING_MS),
            time(UNKNOWN_MS)
        ),
        Kind::BackupRefused => {
            "`--backup-to` has [data that the cluster lacks](backup.md#one-folder-for-each-lineage)".into()
        }
        Kind::Restored => format!("the cluster was restored or recovered within the last {}", time(RECENT_MS)),
        Kind::Replaced => format!(
            "a member has replaced itself within the last {}, and the member that accepted it has not restarted",
            time(RECENT_MS)
        ),
    }
}

fn alarms() -> impl Iterator<Item = [String; 3]> {
    // The log stores a kind as its number, so decoding finds all kinds.
    let kinds = (0..).map_while(|number: u32| {
        serde::Deserialize::deserialize(serde::de::value::U32Deserializer::<serde::de::value::Error>::new(
            number,
        ))
        .ok()
    });
    kinds.map(|kind: AlarmKind| {
        let (cause, next_step) = explain_alarm(kind);
        [format!("`{}`", kind.etcd_name()), cause.into(), next_step.into()]
    })
}

/// Replaces the quotation below each heading by the rules that link to it.
fn with_rules(page: &str, rules: &str) -> String {
    let mut rules: Vec<&str> = rules.split("- alert: ").skip(1).collect();
    assert!(!rules.is_empty(), "alerts.yaml has no rules");
    let mut paragraphs = Vec::new();
    for paragraph in page.split("\n\n").filter(|paragraph| !paragraph.starts_with("> ")) {
        paragraphs.push(paragraph.to_owned());
        let Some(heading) = paragraph.strip_prefix("### ") else { continue };
        let link = format!("DOCS/guides/alerts.md#{}", heading.to_lowercase());
        let linked = rules.extract_if(.., |rule| field(rule, "runbook_url") == Some(&link));
        paragraphs.extend(linked.map(|rule| quotation(rule, heading)));
    }
    assert!(rules.is_empty(), "link these rules to a section of docs/guides/alerts.md: {rules:#?}");
    paragraphs.join("\n\n")
}

/// Such as "> Warning after 10m of `N > 0.5`: one in 100 syncs of INSTANCE takes N s."
fn quotation(rule: &str, heading: &str) -> String {
    let name = rule.lines().next().filter(|name| *name != heading).map(|name| format!("`{name}`: "));
    let severity =
        if field(rule, "labels").expect(rule).contains("critical") { "Critical" } else { "Warning" };
    let wait = field(rule, "for").map(|time| format!(" after {time}"));
    let summary = field(rule, "summary").expect(rule).trim_matches('"');
    // The value of an alert is the left side of the comparison that ends its expression.
    let expression = rule.split("\n        for:").next().expect("a first part");
    let comparison = expression.rfind(" >").map(|at| &expression[at..]);
    let threshold =
        comparison.filter(|text| summary.contains("$value") && !text.contains(')') && *text != " > 0");
    let threshold = threshold.map(|text| format!(" of `N{text}`"));
    let [name, wait, threshold] = [name, wait, threshold].map(Option::unwrap_or_default);
    let mut parts = summary.split("{{ $");
    let mut text = parts.next().expect("a first part").to_owned();
    for (variable, rest) in parts.map(|part| part.split_once(" }}").expect(rule)) {
        text += &variable.strip_prefix("labels.").map_or_else(|| "N".into(), str::to_uppercase);
        text += rest;
    }
    format!("> {name}{severity}{wait}{threshold}: {text}.")
}

fn field<'a>(rule: &'a str, name: &str) -> Option<&'a str> {
    rule.lines().find_map(|line| line.trim_start().strip_prefix(name)?.strip_prefix(": "))
}
