//! Generates the values in docs/reference/limits.md from the compiled constants, and from the settings of a
//! member with default flags. The page is its own template: a name in backticks is followed by its value in
//! brackets.

use super::*;
use crate::startup::recover::machine_limits;
use quorate_config::memory::{MemoryBudget, PEER_INBOX, SHARES};
use quorate_core::types::{ClusterId, MemberId};
use std::{collections::BTreeSet, fmt::Debug, fs};

const CONSTANTS: &[(&str, &dyn Debug)] = quorate_core::named_constants! {
    crate::actors => INBOX_INPUTS;
    crate::actors::watch => HUB_REQUESTS;
    crate::limits::descriptors => UNIDENTIFIED_PEERS_MAX UNIDENTIFIED_PEERS_MIN;
    crate::net::listen => FIRST_BYTES_TIMEOUT WORKER_CONNECTIONS;
    crate::net::listen::client_io => HEADERS_TIMEOUT;
    crate::net::listen::early_probes => PROBE_BYTES PROBE_CONNECTIONS;
    crate::net::listen::grpc_server => HTTP2_HEADER_BYTES;
    crate::net::listen::ping_limit => IDLE_INTERVAL STRIKES_MAX;
    crate::net::tls => HANDSHAKES_MAX HANDSHAKE_TIMEOUT;
    crate::net::tls::files => FILE_BYTES_MAX;
    crate::net::tls::names => DESCRIBED_CHARS_MAX;
    crate::net::transport::limits => ANSWER_TIMEOUT CONNECT_TIMEOUT_MAX HELLO_BYTES HELLO_TIMEOUT PEER_HEAD_BYTES SILENCES_MAX;
    crate::telemetry::log_queue => LOG_QUEUE_BYTES;
    crate::net::transport::frame => RECEIVE_BYTES;
    crate::storage::encryption::data_key => OPENING_MAX;
    crate::storage::encryption::master_keys => FILE_BYTES_MAX;
    crate::storage::wal => KEPT_LOG_ALARM_BYTES QUEUED_WRITES;
    crate::telemetry::member_names => MEMBER_NAMES_MAX;
    crate::telemetry::spans => QUEUED_MAX;
    crate::telemetry::throttle => REJECTIONS_BURST REJECTIONS_INTERVAL;
    quorate_config => MAX_REQUEST_BYTES_CEILING;
    quorate_config::bucket_limits => BODY_BYTES_MAX MARGIN_BYTES PIECES_AT_ONCE PIECE_BYTES REQUESTS_AT_ONCE REQUEST_LIMIT RETRIES
        MERGE_DELAY UNSENT_BYTES_MAX;
    quorate_config::memory => BUDGET_LEAST_BYTES DEFAULT_MOST_BYTES;
    quorate_config::text_file => TEXT_BYTES_MAX;
    quorate_wire::frame => FRAME_BYTES LARGE_FRAME_BYTES;
    quorate_wire::queue => QUEUE_BYTES QUEUE_MESSAGES;
};

/// Lists fields with their values: `Type in settings => field field;`.
macro_rules! fields {
    ($($type:ident in $settings:expr => $($field:ident)+;)+) => {
        [$($((concat!(stringify!($type), "::", stringify!($field)), &$settings.$field as &dyn Debug),)+)+]
    };
}

/// The path and the value of every limit of a member with this memory budget.
fn limits(budget_bytes: u64) -> Vec<(&'static str, String)> {
    let config = Config::read([format!("--memory-budget-bytes={budget_bytes}").into()], []).unwrap();
    let identity = Identity { cluster: ClusterId(1), member: MemberId(1) };
    let server = server_context(&config, Registry::default(), None, Observations::default(), 0);
    let raft = consensus(&config, &identity, Incarnation(1), [0; 32]);
    let halves = halves(&config);
    let hub = hub_limits(&config, 1);
    let machine = machine_limits(config.memory);
    let fields = fields! {
        AgreementLimits in halves.agreement => scrub_pause scrub_versions;
        HubLimits in hub => catch_up_revisions fragment_bytes hub_bytes hub_watches large_bytes slice_bytes slice_events
            response_bytes slice_matches stalled_responses stream_bytes stream_watches unmerged_events;
        LeaseLimits in halves.leases => calls checkpoint_leases loaded_at_once pending_expiries;
        Limits in raft.limits => absent_after append_bytes forward_window inflight_appends inflight_bytes
            kept_bytes kept_bytes_max pending_proposals pending_reads retained_bytes tail_bytes
            unapplied_bytes unapplied_entries;
        CleaningLimits in machine.cleaning => garbage_bytes garbage_percent;
        MachineLimits in machine => checkpoint_bytes reply_bytes slice_leaves tombstone_bytes unpersisted_bytes;
        MemberLimits in halves.limits => waiting_requests;
        Options in server.options() => receive_timeout received_bytes response_bytes response_timeout
            proposal_bytes result_bytes streams;
        PaceLimits in halves.pace => idle_after;
        SnapshotLimits in halves.snapshot => chunk_bytes idle stall window_bytes;
        SyncLimits in halves.sync => bytes;
    };
    let all = [quorate_core::LIMIT_CONSTANTS, quorate_web::LIMIT_CONSTANTS, CONSTANTS, &fields].concat();
    let sizes =
        [("--max-request-bytes", config.max_request_bytes), ("PEER_INBOX", config.memory.of(PEER_INBOX))];
    let sizes = sizes.map(|(name, bytes)| (name, size(bytes as u64)));
    all.into_iter().map(|(path, value)| (path, with_unit(path, &format!("{value:?}")))).chain(sizes).collect()
}

/// Only a duration has its unit in `value`. The unit of a number follows from its name.
fn with_unit(path: &str, value: &str) -> String {
    let (digits, unit) = value.split_at(value.find(char::is_alphabetic).unwrap_or(value.len()));
    match (digits.parse::<u64>().expect(path), unit) {
        (seconds, "s") if seconds.is_multiple_of(3_600) => format!("{} h", seconds / 3_600),
        (bytes, "") if path.to_lowercase().contains("bytes") => size(bytes),
        (seconds, "") if path.ends_with("_S") => format!("{} s", count(seconds)),
        (number, "") => count(number),
        _ => format!("{digits} {unit}"),
    }
}

fn size(bytes: u64) -> String {
    let mut units = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")].into_iter();
    match units.find(|(unit, _)| bytes >= *unit && bytes.is_multiple_of(unit / 2)) {
        Some((unit, name)) => format!("{} {name}", bytes as f64 / unit as f64),
        None => format!("{} bytes", count(bytes)),
    }
}

fn count(number: u64) -> String {
    match number {
        ..1_000 => number.to_string(),
        _ if number > u32::MAX.into() && number.is_power_of_two() => format!("2^{}", number.ilog2()),
        _ => format!("{},{:03}", count(number / 1_000), number % 1_000),
    }
}

/// Replaces each value. A name on the page must be the end of exactly one path, which rules out namesakes.
fn with_values(page: &str) -> String {
    let budget = MemoryBudget::default().bytes;
    let with_more_memory = limits(2 * budget);
    let limits = limits(budget);
    let mut unused: BTreeSet<&str> = limits.iter().map(|(path, _)| *path).collect();
    let mut parts = page.split("` (");
    let mut text = parts.next().expect("a first part").to_owned();
    for part in parts {
        let name = text.rsplit('`').next().expect("a last part");
        let is_named = |(path, _): &&(&str, String)| *path == name || path.ends_with(&format!("::{name}"));
        let found: Vec<_> = limits.iter().filter(is_named).collect();
        let [limit @ (path, value)] = found[..] else {
            panic!(
                "{name} matches {found:?}: list this limit with its path, or put its module before its name"
            );
        };
        unused.remove(path);
        let of =
            if with_more_memory.contains(limit) { String::new() } else { format!(" of {}", size(budget)) };
        text += &format!("` ({value}{of}){}", part.split_once(')').expect("a closing bracket").1);
    }
    assert!(unused.is_empty(), "add these limits to docs/reference/limits.md: {unused:?}");
    text
}

/// Replaces the rows of the table of the memory budget.
fn with_shares(page: &str) -> String {
    const HEAD: &str = "| share | 256ths |";
    let (before, table) = page.split_once(HEAD).expect("the table of shares");
    let budget = MemoryBudget::default();
    let mut text = format!("{before}{HEAD} of {} | for |\n|---|---|---|---|\n", size(budget.bytes));
    for (path, share) in SHARES {
        let name = path.rsplit("::").next().expect("a name");
        let bytes = size(budget.of(**share) as u64);
        text += &format!("| `{name}` | {} | {bytes} | {} |\n", share.parts, share.what);
    }
    text + "\n" + table.split_once("\n\n").expect("the end of the table").1
}

#[test]
fn limits_page_has_the_values_of_the_code() {
    let path = std::env::var("CARGO_MANIFEST_DIR").expect("run by cargo") + "/../docs/reference/limits.md";
    let page = fs::read_to_string(&path).unwrap();
    let expected = with_shares(&with_values(&page));
    if std::env::var_os("UPDATE_DOCS").is_some() {
        return fs::write(&path, expected).unwrap();
    }
    let changed: Vec<&str> = expected.lines().filter(|line| !page.contains(line)).collect();
    assert!(
        page == expected,
        "docs/reference/limits.md is out of date: UPDATE_DOCS=1 cargo test page\n{changed:#?}"
    );
}
