//! Generates the tables of docs/reference/metrics.md from the metrics that a member and its backup export.
//! A metric with labels is exported only after its first event, so this test causes these events.

use super::{Member, quorate};
use harness::pages;
use prometheus_client::{encoding::text::encode, registry::Registry};
use quorate_core::{
    member::SnapshotEvent,
    types::{LogId, MemberId, StateNumber},
};
use quorate_node::{actors::SnapshotMetrics, net::transport::Traffic};
use quorate_web::Observations;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    io::{Read, Write},
    net::TcpStream,
    process::Command,
    thread::sleep,
    time::Duration,
};

const SCRAPE_PAUSE: Duration = Duration::from_millis(100);

/// The headings of the page. A metric belongs to the heading with the longest part of its name.
const SECTIONS: [(&str, &str); 9] = [
    ("The verdict", "quorate_verdict_"),
    ("Raft and membership", "etcd_server_ cluster_version feature_level"),
    (
        "Requests",
        "grpc_ server_client server_request server_range server_apply server_slow_apply server_health \
         refused delayed",
    ),
    ("Data", "mvcc_ lease_ debugging_auth server_alarms server_quota_ prefix_quota_"),
    ("Disk and peers", "disk_ network_ snap_ wal_ open_read"),
    ("Snapshots and state checks", "_snapshot_ snap_db_ server_snapshot quorate_state_"),
    ("The v2 API", "debugging_store_"),
    ("Audit log and process", "audit_ log_lines_ spans_ process_ process_network os_fd_"),
    ("Backups", "quorate_backup_ quorate_restored_ quorate_replaced_"),
];

fn request(member: &Member, method_and_path: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(&member.address).unwrap();
    let request = format!("{method_and_path} HTTP/1.0\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response.split_once("\r\n\r\n").expect("a response").1.to_owned()
}

/// The metrics of a member with all optional metrics, and the metrics of its backup.
fn of_a_member() -> String {
    let folder = tempfile::tempdir().unwrap();
    let flags = ["--metrics=extensive", "--audit-log=audit", "--enable-distributed-tracing"];
    let member = Member::start(folder.path(), &flags);
    let backup = Command::new(quorate())
        .args("backup --once --to=backup --metrics-file=backup.prom --endpoints".split(' '))
        .arg(&member.address)
        .current_dir(&folder)
        .env_clear()
        .output()
        .unwrap();
    assert!(backup.status.success(), "{backup:?}");
    let mut quota = Command::new(quorate());
    let quota = quota
        .args("quota set a --keys=9 --endpoints".split(' '))
        .arg(&member.address)
        .env_clear()
        .output()
        .unwrap();
    assert!(quota.status.success(), "{quota:?}");
    for (method_and_path, body) in [
        ("POST /v3/kv/put", r#"{"key":"YQ=="}"#),
        ("POST /v3/kv/range", r#"{"key":"YQ=="}"#),
        ("PUT /v2/keys/a?value=1", ""),
        ("GET /v2/keys/a", ""),
        ("GET /v2/keys/missing", ""),
        ("GET /livez", ""),
        ("POST /v3/cluster/member/promote", r#"{"ID":"1"}"#),
        ("POST /v3/maintenance/alarm", r#"{"action":"ACTIVATE","memberID":"1","alarm":"NOSPACE"}"#),
    ] {
        request(&member, method_and_path, body);
    }
    // On a busy machine, the first scrape does not wait long enough for the verdict.
    let mut scrapes = (0..100).map(|_| request(&member, "GET /metrics", "")).inspect(|_| sleep(SCRAPE_PAUSE));
    let metrics = scrapes.find(|text| text.contains("quorate_verdict_finding{")).expect("no verdict");
    metrics + &fs::read_to_string(folder.path().join("backup.prom")).unwrap()
}

/// The metrics of events that need other members and failures.
fn of_peers() -> String {
    let traffic = Traffic::default();
    let mut snapshots = SnapshotMetrics::default();
    let mut registry = Registry::default();
    let peer = MemberId(2);
    let last = LogId::default();
    let _ = (traffic.connected(peer, peer), traffic.pings_to(peer));
    let _ = (traffic.sent_to(peer), traffic.received_from(peer));
    traffic.send_failed(peer);
    traffic.receive_failed(peer);
    for event in [
        SnapshotEvent::Sending { to: peer, last },
        SnapshotEvent::SendingEnded { to: peer, over: true },
        SnapshotEvent::SendingEnded { to: peer, over: false },
        SnapshotEvent::Receiving { from: peer, last, resumed: false },
        SnapshotEvent::ReceivedBad { from: peer, what: String::new() },
        SnapshotEvent::Installed { last, state: StateNumber(1) },
    ] {
        snapshots.note(&event, &Observations::default());
    }
    traffic.register(&mut registry);
    snapshots.register(&mut registry);
    let mut text = String::new();
    encode(&mut text, &registry).unwrap();
    quorate_web::prometheus_text(&text)
}

/// The row of each metric in Prometheus' text format, by name.
fn rows(text: &str) -> BTreeMap<&str, String> {
    let mut rows = BTreeMap::new();
    for metric in text.split("# HELP ").skip(1) {
        let (name, help) = metric.lines().next().and_then(|line| line.split_once(' ')).expect(metric);
        let kind = metric.lines().nth(1).and_then(|line| line.rsplit(' ').next()).expect(metric);
        let sample = metric.lines().skip(2).find(|line| !line.starts_with('#'));
        let sample = sample.unwrap_or_else(|| panic!("cause an event of {name} in this test"));
        // In the file of a backup, only the sample of a counter ends with `_total`.
        let name = if kind == "counter" { sample.split(['{', ' ']).next().expect(sample) } else { name };
        let labels = sample.split(['{', ',']).filter_map(|label| label.split_once("=\""));
        let labels: BTreeSet<String> = labels.map(|(label, _)| format!(" `{label}`")).collect();
        let labels = Vec::from_iter(labels).join(",");
        let help = help.trim_end_matches('.');
        rows.insert(name, format!("| `{name}` | {kind} |{labels} | {help} |\n"));
    }
    rows
}

fn heading(name: &str) -> &'static str {
    let parts =
        SECTIONS.iter().flat_map(|(heading, parts)| parts.split(' ').map(move |part| (part, *heading)));
    let longest = parts.filter(|(part, _)| name.contains(part)).max_by_key(|(part, _)| part.len());
    longest.unwrap_or_else(|| panic!("add a part of {name} to SECTIONS")).1
}

#[test]
fn metrics_page_lists_the_metrics_of_a_member() {
    const BEGIN: &str = "generated from the metrics of a member. -->\n";
    const END: &str = "\n<!-- End of the generated tables. -->\n";
    let path = harness::programs::workspace().join("docs/reference/metrics.md");
    let page = fs::read_to_string(&path).unwrap();
    let text = of_a_member() + &of_peers();
    let before = page.split_once(BEGIN).expect(BEGIN).0;
    let after = page.split_once(END).expect(END).1;
    let rows = rows(&text);
    let mut tables = String::new();
    for (section, _) in SECTIONS {
        tables += &format!("\n## {section}\n\n| metric | type | labels | meaning |\n|---|---|---|---|\n");
        tables.extend(rows.iter().filter(|(name, _)| heading(name) == section).map(|(_, row)| row.as_str()));
    }
    // The tables below the generated tables have names of metrics in their first column.
    let (notes, omitted) = after.split_once("## Metrics that only etcd has").expect("the last section");
    for (part, is_exported) in [(notes, true), (omitted, false)] {
        let cells = part.lines().filter_map(|row| row.strip_prefix("| ")?.split(" | ").next());
        for name in cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)) {
            assert_eq!(rows.contains_key(name), is_exported, "correct the row of {name} in {path:?}");
        }
    }
    let expected = format!("{before}{BEGIN}{tables}{END}{after}");
    pages::assert_current(path, &expected);
}
