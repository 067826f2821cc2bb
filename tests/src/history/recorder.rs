//! Records the operations of all clients of a run in one order.

use quorate_checker::history::{ClientId, Nanos, OpId, Outcome, Record, Request, Response};
use std::{
    sync::{
        Mutex, MutexGuard,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

/// The history of a run, shared by all clients. An operation is recorded before its request is sent and after
/// its response is received.
#[derive(Debug)]
pub struct Recorder {
    start: Instant,
    state: Mutex<State>,
    /// Number of kills of each member.
    incarnations: Vec<AtomicU64>,
}

#[derive(Debug, Default)]
struct State {
    records: Vec<Record>,
    next_op: OpId,
    acknowledged_writes: u64,
    newest_revision: i64,
    /// The highest revision that a client has tried to compact.
    compacted: i64,
    /// Newest revision that each watcher has received.
    watched: Vec<i64>,
    outage: Option<Outage>,
    gap: Option<Gap>,
}

/// The longest time without an acknowledged write since the measurement began.
#[derive(Clone, Copy, Debug)]
struct Gap {
    last: Instant,
    longest: Duration,
}

/// An outage starts with a fault and ends when a write that started after the fault is acknowledged.
#[derive(Clone, Copy, Debug)]
struct Outage {
    first_op: OpId,
    since: Instant,
    over: Option<Duration>,
}

impl Recorder {
    pub fn new(members: usize, watchers: usize) -> Self {
        Self {
            start: Instant::now(),
            state: Mutex::new(State { watched: vec![0; watchers], ..State::default() }),
            incarnations: (0..members).map(|_| AtomicU64::new(0)).collect(),
        }
    }

    pub fn incarnation(&self, member: usize) -> u64 {
        self.incarnations[member].load(Ordering::SeqCst)
    }

    /// Call after the process of a member has ended, and before the next one starts.
    pub fn end_incarnation(&self, member: usize) {
        self.incarnations[member].fetch_add(1, Ordering::SeqCst);
    }

    /// Adds a record that is neither a call nor a return. `record` receives the time.
    pub fn note(&self, record: impl FnOnce(Nanos) -> Record) {
        self.place(|at, state| state.records.push(record(at)));
    }

    /// Records the start of an operation. `request` receives the operation's number, to write it into its
    /// values.
    pub fn invoke(&self, client: ClientId, request: impl FnOnce(OpId) -> Request) -> (OpId, Request) {
        let op = self.place(|_, state| {
            state.next_op += 1;
            state.next_op
        });
        // Without the lock, so that `request` can use this recorder.
        let request = request(op);
        self.note(|at| Record::Invoke { op, client, at, request: request.clone() });
        (op, request)
    }

    pub fn returned(&self, op: OpId, outcome: Outcome) {
        self.place(|at, state| {
            if let Outcome::Ok { response, .. } = &outcome {
                state.newest_revision = state.newest_revision.max(response.revision());
                if matches!(response, Response::Put { .. } | Response::Txn { succeeded: true, .. }) {
                    state.acknowledged_writes += 1;
                    if let Some(gap) = &mut state.gap {
                        gap.longest = gap.longest.max(gap.last.elapsed());
                        gap.last = Instant::now();
                    }
                    if let Some(outage) = state.outage.as_mut().filter(|outage| op > outage.first_op) {
                        outage.over.get_or_insert(outage.since.elapsed());
                    }
                }
            }
            state.records.push(Record::Return { op, at, outcome });
        });
    }

    /// Notes the revision that a watcher of all keys has reached.
    pub fn set_watched(&self, watcher: usize, revision: i64) {
        self.lock().watched[watcher] = revision;
    }

    pub fn watched(&self, watcher: usize) -> i64 {
        self.lock().watched[watcher]
    }

    /// The number of revisions that no watcher has received yet. The checker must search for the changes of such
    /// revisions if they are compacted.
    pub fn unwatched(&self) -> i64 {
        let state = self.lock();
        state.watched.iter().max().map_or(0, |watched| state.newest_revision - watched).max(0)
    }

    /// The newest revision in a response.
    pub fn newest_revision(&self) -> i64 {
        self.lock().newest_revision
    }

    /// Records a fault and starts measuring the outage.
    pub fn fault(&self, what: &str) {
        self.place(|at, state| {
            state.outage = Some(Outage { first_op: state.next_op, since: Instant::now(), over: None });
            state.records.push(Record::Fault { at, what: what.into() });
        });
    }

    /// The length of the newest outage, once it has ended.
    pub fn outage(&self) -> Option<Duration> {
        self.lock().outage.and_then(|outage| outage.over)
    }

    /// Starts measuring the longest time without an acknowledged write.
    pub fn measure_gap(&self) {
        self.lock().gap = Some(Gap { last: Instant::now(), longest: Duration::ZERO });
    }

    /// The longest gap since [`Self::measure_gap`], including one that has not ended.
    pub fn longest_gap(&self) -> Duration {
        self.lock().gap.map_or(Duration::ZERO, |gap| gap.longest.max(gap.last.elapsed()))
    }

    /// Whether every watcher has received the newest revision that any client knows.
    pub fn watchers_are_done(&self) -> bool {
        let state = self.lock();
        state.watched.iter().all(|&revision| revision >= state.newest_revision)
    }

    /// The revision for a compaction that keeps this many revisions. No revision is returned twice, so the
    /// revision identifies its operation in the Raft log.
    pub fn next_compaction(&self, keeps: i64) -> Option<i64> {
        let mut state = self.lock();
        let revision = Some(state.newest_revision - keeps).filter(|revision| *revision > state.compacted)?;
        state.compacted = revision;
        Some(revision)
    }

    pub fn acknowledged_writes(&self) -> u64 {
        self.lock().acknowledged_writes
    }

    pub fn take_records(&self) -> Vec<Record> {
        std::mem::take(&mut self.lock().records)
    }

    fn place<T>(&self, change: impl FnOnce(Nanos, &mut State) -> T) -> T {
        let mut state = self.lock();
        let at = Nanos::try_from(self.start.elapsed().as_nanos()).expect("a run of less than centuries");
        change(at, &mut state)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no client panics")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_checker::{Entry, Step, Witness, history::Put};

    fn put(op: OpId) -> Request {
        Request::Put(Put { key: b"k".to_vec(), value: op.to_string().into_bytes(), ..Put::default() })
    }

    fn acknowledged(revision: i64) -> Outcome {
        Outcome::Ok { response: Response::Put { revision, prev_kv: None } }
    }

    #[test]
    fn outages_end_with_a_write_that_started_after_the_fault() {
        let recorder = Recorder::new(1, 0);
        let (early, _) = recorder.invoke(1, put);
        recorder.fault("kill");
        recorder.returned(early, acknowledged(2));
        assert_eq!(recorder.outage(), None);
        let (late, _) = recorder.invoke(1, put);
        recorder.returned(late, acknowledged(3));
        assert!(recorder.outage().is_some());
    }

    #[test]
    fn gaps_end_only_with_acknowledged_writes() {
        let recorder = Recorder::new(1, 0);
        recorder.measure_gap();
        let (op, _) = recorder.invoke(1, put);
        recorder.returned(op, acknowledged(2));
        let first = recorder.lock().gap.expect("it is measured").longest;
        let (op, _) = recorder.invoke(1, put);
        recorder.returned(op, Outcome::Unknown);
        assert_eq!(
            recorder.lock().gap.expect("it is measured").longest,
            first,
            "what is not acknowledged ends no gap"
        );
        assert!(recorder.longest_gap() >= first);
    }

    #[test]
    fn watchers_are_done_once_all_have_the_newest_revision() {
        let recorder = Recorder::new(1, 2);
        let (op, _) = recorder.invoke(1, put);
        recorder.returned(op, acknowledged(2));
        recorder.set_watched(0, 2);
        assert!(!recorder.watchers_are_done());
        recorder.set_watched(1, 2);
        assert!(recorder.watchers_are_done());
    }

    #[test]
    fn records_are_ordered_by_time() {
        let recorder = Recorder::new(1, 0);
        let mut witness = Witness::default();
        for revision in 2..50 {
            let (op, _) = recorder.invoke(1, put);
            recorder.returned(op, acknowledged(revision));
            witness.entries.push(Entry { index: op + 1, step: Step::Operation(op) });
        }
        let stats = quorate_checker::check(&recorder.take_records(), &witness).expect("valid");
        assert_eq!(stats.writes, 48);
    }
}
