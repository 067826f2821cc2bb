//! Each test records a small history, lets the real checks judge it, and reads the report.

use crate::checks::history::{Recorded, check_history};
use crate::engine::checker::Checker;
use crate::engine::subject::Subject;
use crate::engine::text::{Text, about};
use crate::engine::verdict::Violation;
use crate::recording::subjects::changed_by;
use crate::recording::{Kind, Lane, Recording, words};
use crate::report::Report;
use crate::report::selection::Selection;
use quorate_checker::history::{
    self, Delivery, KeyValue, Keys, OpId, Outcome, Record, Refused, Request, Response,
};
use quorate_checker::model::Model;
use quorate_checker::{Entry, Step};
use quorate_core::command::{Command, DeleteRange, LeaseGrant, LeaseRevoke, Op, Put, Txn};
use quorate_core::kv::quota::{Quota, QuotaChange};
use quorate_core::types::{KeyRange, LeaseId, Revision};
use quorate_core::v2::NodePath;

const BINARY: &[u8] = b"k\xff\0\"<\n";

/// A cluster of one member, as the recording and the history see it.
#[derive(Default)]
struct Run {
    recording: Recording,
    recorded: Recorded,
    model: Model,
    op: OpId,
}

impl Run {
    fn call(&mut self, request: &Request) -> OpId {
        self.op += 1;
        self.recording.add_call(0, self.op, request);
        self.recorded.history.push(Record::Invoke {
            op: self.op,
            client: 0,
            at: 0,
            request: request.clone(),
        });
        self.op
    }

    fn end(&mut self, outcome: Outcome) {
        self.recording.add_return(self.op, &outcome);
        self.recorded.history.push(Record::Return { op: self.op, at: 0, outcome });
    }

    fn note(&mut self, kind: Kind, text: Text) {
        self.recording.add(0, Lane::Member(0), kind, text);
    }

    fn write(&mut self, request: &Request, command: &Command) {
        let op = self.call(request);
        // Every lease has the key "leased".
        let changed = changed_by(command, |_| vec![b"leased".to_vec().into()]);
        self.note(Kind::Proposal, about!([op], "entry {op}: {request}").with_all(changed));
        self.recorded.witness.entries.push(Entry { index: op, step: Step::Operation(op) });
        let result = self.model.apply(request);
        self.note(Kind::Apply, Text::default().with(Revision(self.model.revision())));
        self.end(result.map_or_else(Outcome::Refused, |response| Outcome::Ok { response }));
    }

    fn put(&mut self, key: &[u8], value: &str) {
        let (request, put) = put(key, value);
        self.write(&request, &Command::Put(put));
    }

    fn grant(&mut self, lease: i64) {
        let command = Command::LeaseGrant(LeaseGrant { lease: LeaseId(lease), ttl_s: 5 });
        self.write(&Request::LeaseGrant { lease, ttl_s: 5 }, &command);
    }

    fn revoke(&mut self, lease: i64) {
        self.write(
            &Request::LeaseRevoke { lease },
            &Command::LeaseRevoke(LeaseRevoke { lease: LeaseId(lease) }),
        );
    }

    /// Newer and rarer events, which compete for a place in the report.
    fn noise(&mut self) {
        for _ in 0..50 {
            self.put(b"other", "noise");
            self.note(Kind::Milestone, "a rare event".into());
        }
    }

    /// Reads all keys, and returns them after a change.
    fn read(&mut self, tamper: impl FnOnce(&mut Vec<KeyValue>)) {
        let request = Request::Range(history::Range::default());
        self.call(&request);
        let mut response = self.model.apply(&request).expect("a valid read");
        let Response::Range { kvs, .. } = &mut response else { unreachable!("a range returns keys") };
        tamper(kvs);
        self.end(Outcome::Ok { response });
    }

    /// Watches all keys. `first`: the watch that has opened the stream.
    fn watch(&mut self, first: Option<OpId>) -> OpId {
        let op = self.call(&Request::Watch(history::Watch { prev_kv: true, ..history::Watch::default() }));
        self.recording.add_to_stream(0, op, first.unwrap_or(op));
        self.end(Outcome::Ok { response: Response::Watch { revision: self.model.revision() } });
        op
    }

    fn deliver(&mut self, watch: OpId, revision: i64) {
        let delivery = Delivery::Events { revision, events: self.model.events(revision).collect() };
        self.recording.add_delivery(watch, &delivery);
        self.recorded.history.push(Record::Delivered { watch, at: 0, delivery });
    }

    fn report(self) -> Report {
        let (checker, text) = check_history(&self.recorded, None).expect("a violation");
        self.report_of(checker, text)
    }

    fn report_of(self, checker: Checker, text: Text) -> Report {
        let verdict = text.words.clone();
        let selection = Selection::of(&self.recording, &Violation { checker, at: 0, text });
        let [title, property, setting, command] = <[String; 4]>::default();
        let (checker, recording) = (Some(checker), self.recording);
        Report { title, property, verdict, setting, moment: 0, checker, recording, selection, command }
    }
}

fn put(key: &[u8], value: &str) -> (Request, Put) {
    let request = history::Put { key: key.into(), value: value.into(), ..history::Put::default() };
    (Request::Put(request), Put { key: key.to_vec().into(), ..Put::default() })
}

/// Asserts how many facts contain each text.
#[track_caller]
fn assert_facts(report: &Report, expected: &[(&str, usize)]) {
    for (text, count) in expected {
        let found = report.notes(&report.selection.facts).filter(|note| note.words().contains(text)).count();
        assert_eq!(found, *count, "{text} in {}", report.summary());
    }
}

#[test]
fn a_wrong_range_shows_the_writes_of_the_wrong_key() {
    let mut run = Run::default();
    run.put(b"a", "old");
    run.put(b"a", "new");
    run.noise();
    run.read(|kvs| kvs[0].value = "old".into());
    let report = run.report();
    assert_facts(&report, &[("entry 1: put", 1), ("entry 2: put", 1), ("put \"other\"", 0)]);
    assert!(report.explanation().contains("operation 2 returns: put at revision 3"));
}

#[test]
fn a_branch_that_did_not_run_is_no_write() {
    let mut run = Run::default();
    run.put(b"a", "value");
    let (request, put) = put(b"a", "never");
    let request = Request::Txn(history::Txn { failure: vec![request], ..history::Txn::default() });
    for _ in 0..5 {
        run.write(&request, &Command::Txn(Txn { failure: vec![Op::Put(put.clone())], ..Txn::default() }));
    }
    run.noise();
    run.read(|kvs| drop(kvs.remove(0)));
    assert_facts(&run.report(), &[("entry 1: put", 1), ("never", 0)]);
}

#[test]
fn a_deleted_range_and_a_revoked_lease_write_their_keys() {
    let mut run = Run::default();
    run.put(b"leased", "value");
    let keys = Keys { key: b"a".into(), end: Some(b"m".into()) };
    let range = KeyRange { key: "a".into(), end: "m".into() };
    let request = Request::DeleteRange(history::DeleteRange { keys, prev_kv: false });
    run.write(&request, &Command::DeleteRange(DeleteRange { range, ..DeleteRange::default() }));
    run.grant(7);
    run.revoke(7);
    run.noise();
    run.read(|kvs| kvs.push(KeyValue { key: b"leased".into(), ..KeyValue::default() }));
    assert_facts(&run.report(), &[("entry 2: delete", 1), ("entry 4: revoke lease 7", 1)]);
}

#[test]
fn a_stale_read_follows_the_key_of_its_request() {
    let mut run = Run::default();
    run.put(b"a", "value");
    run.noise();
    let op = run.call(&Request::Range(history::Range { keys: Keys::one("a"), ..history::Range::default() }));
    let report = run.report_of(Checker::ReadSeesCommitted, about!([op], "read {op} is stale"));
    assert_facts(&report, &[("entry 1: put", 1), ("put \"other\"", 0)]);
}

#[test]
fn an_early_expiry_shows_the_grant_and_the_renewals() {
    let mut run = Run::default();
    run.grant(7);
    run.grant(8);
    for lease in [7, 8].repeat(10) {
        run.call(&Request::LeaseKeepAlive { lease });
        run.end(Outcome::Ok { response: Response::LeaseTime { seconds: Some((lease, lease)) } });
    }
    // The lease exists, so this grant fails.
    run.grant(7);
    for _ in 0..10 {
        run.call(&Request::LeaseTimeToLive { lease: 7 });
        run.end(Outcome::Refused(Refused::Other("no leader".into())));
    }
    run.noise();
    run.note(Kind::Proposal, Text::from("lease 7 expires").with(LeaseId(7)));
    run.recording.turn = Some(Text::default().with(0_usize));
    let report = run.report_of(Checker::Leases, Text::from("too early").with(LeaseId(7)));
    assert_facts(&report, &[("entry 1: grant", 1), ("7 of 7 s are left", 2), ("lease 7 expires", 1)]);
    assert_facts(&report, &[("entry 23", 0), ("lease 8", 0), ("8 of 8 s", 0), ("a rare event", 0)]);
}

#[test]
fn a_missed_event_shows_its_write_and_its_stream() {
    let mut run = Run::default();
    let first = run.watch(None);
    let watch = run.watch(Some(first));
    run.put(b"missed", "value");
    run.noise();
    // A lagging watch needs an old write of the key.
    (0..5).for_each(|_| run.put(b"missed", "later"));
    run.deliver(first, 2);
    run.deliver(watch, 3);
    let stream = ["sends operation 2 ", "operation 2 returns: open", "watch 2 joins", "watch 1 delivers"];
    let report = run.report();
    assert_facts(&report, &stream.map(|text| (text, 1)));
    assert_facts(&report, &[("entry 3: put \"missed\"", 1), ("watch 2 delivers", 1)]);
}

#[test]
fn a_lease_lacks_the_keepalives_from_before_its_grant() {
    let mut run = Run::default();
    run.call(&Request::LeaseKeepAlive { lease: 7 });
    run.end(Outcome::Ok { response: Response::LeaseTime { seconds: None } });
    run.grant(7);
    let report = run.report_of(Checker::Leases, Text::from("too early").with(LeaseId(7)));
    assert_facts(&report, &[("entry 2: grant", 1), ("alive", 0), ("no such lease", 0)]);
}

#[test]
fn a_wrong_time_to_live_shows_its_call_and_its_response() {
    let mut run = Run::default();
    run.grant(7);
    run.call(&Request::LeaseTimeToLive { lease: 7 });
    run.end(Outcome::Ok { response: Response::LeaseTime { seconds: Some((5, 9)) } });
    let report = run.report_of(Checker::Leases, Text::from("too long").with(LeaseId(7)));
    assert_facts(&report, &[("entry 1: grant", 1), ("get the time to live", 1), ("9 of 5 s are left", 1)]);
}

#[test]
fn a_repeated_event_shows_both_deliveries() {
    let mut run = Run::default();
    let watch = run.watch(None);
    run.put(b"twice", "value");
    run.noise();
    (2..20).chain([2]).for_each(|revision| run.deliver(watch, revision));
    assert_facts(&run.report(), &[("delivers [revision 2: put", 2), ("entry 2: put \"twice\"", 1)]);
}

#[test]
fn a_report_follows_a_binary_key_that_a_check_mentions() {
    let mut run = Run::default();
    run.put(BINARY, "value");
    run.noise();
    let member = 0_usize;
    let text = about!([member], "{member} has dropped the {}", words::key(BINARY));
    assert_facts(&run.report_of(Checker::LastCopy, text), &[("entry 1: put", 1)]);
}

#[test]
fn a_binary_key_is_escaped_text_on_the_terminal_and_the_page() {
    let mut run = Run::default();
    run.put(BINARY, "value");
    run.read(Vec::clear);
    let report = run.report();
    assert!(report.verdict.contains(r#""k\xff\x00\"<\n""#), "{}", report.verdict);
    assert!(report.summary().contains(r#"entry 1: put "k\xff\x00\"<\n""#));
    assert!(report.page().contains(r#"<span>entry 1: put "k\xff\x00\"&lt;\n""#));
}

#[test]
fn the_prefix_of_a_quota_is_escaped_text() {
    let quota = Quota { prefix: b"k\xff"[..].into(), keys: Some(3), ..Quota::default() };
    let words = words::command(&Command::Quota(QuotaChange::Set(quota)));
    assert_eq!(words, r#"set the quota of "k\xff" to [3 keys]"#);
}

#[test]
fn a_v2_node_overlaps_its_directory_and_no_v3_key() {
    let node = |path| Subject::Node(NodePath::parse(path).expect("a valid path"));
    assert!(node("/a").overlaps(&node("/a/b")) && node("/a/b").overlaps(&node("/a")));
    assert!(!node("/a").overlaps(&node("/ab")) && !node("/a").overlaps(&Keys::default().into()));
}
