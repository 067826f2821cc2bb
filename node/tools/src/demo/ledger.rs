//! The load of the demo, and the check that no acknowledged write is lost.
//!
//! Each write creates a numbered key. The ledger remembers the acknowledged revision, and reads the newest
//! keys back from each member in turn. A key is deleted only after it was checked.

use super::{cluster::Cluster, member::Member};
use crate::client::{
    is_temporary,
    requests::{existing_key, is_missing, only, put, when},
};
use quorate_web::proto::{
    etcdserverpb::{DeleteRangeRequest, RangeRequest, kv_client::KvClient, request_op::Request as Op},
    mvccpb::KeyValue,
};
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    convert::Infallible,
    fmt,
    time::Duration,
};
use tokio::time::{Instant, sleep};
use tonic::Status;

/// Number of checked writes that are checked again.
const WRITES_KEPT: usize = 500;
/// With this number of remembered writes, the load waits for a check.
const WRITES_MAX: usize = 2 * WRITES_KEPT;
const WRITE_INTERVAL: Duration = Duration::from_millis(50);
const CHECK_INTERVAL: Duration = Duration::from_millis(300);
/// A longer time without an acknowledgement is shown.
const NOTABLE_GAP: Duration = Duration::from_millis(500);

#[derive(Default)]
pub struct Ledger {
    /// Invariant: ordered by number. Only [`Self::check`] removes writes, and one check runs at a time.
    writes: RefCell<VecDeque<Write>>,
    counts: RefCell<Counts>,
    last_acknowledged: Cell<Option<Instant>>,
    /// The reason for which the cluster rejects the current write, such as authentication or a full disk.
    pub rejection: RefCell<Option<String>>,
}

#[derive(Clone, Copy, Default)]
pub struct Counts {
    pub acknowledged: u64,
    pub read_back: u64,
    pub lost: u64,
    /// Writes that are missing, and that another client may have deleted before a compaction.
    pub unknown: u64,
}

#[derive(Clone, Copy)]
struct Write {
    number: u64,
    revision: i64,
}

/// The reason for which a write is not among the current keys.
#[derive(PartialEq, Eq, Debug)]
enum Absence {
    ChangedLater,
    Lost,
    Unknown,
}

impl Ledger {
    pub fn counts(&self) -> Counts {
        *self.counts.borrow()
    }

    /// The time since the last acknowledgement, if it is unusually long.
    pub fn gap(&self) -> Option<Duration> {
        Some(self.last_acknowledged.get()?.elapsed()).filter(|gap| *gap >= NOTABLE_GAP)
    }

    pub async fn keep_writing(&self, cluster: &Cluster) -> Infallible {
        self.last_acknowledged.set(Some(Instant::now()));
        let mut turn = 0_usize;
        loop {
            sleep(WRITE_INTERVAL).await;
            turn = turn.wrapping_add(1);
            let has_room = self.writes.borrow().len() < WRITES_MAX;
            let Some(member) = cluster.running(turn).first().copied().filter(|_| has_room) else { continue };
            match self.write(member).await {
                Ok(()) => {
                    if let Some(gap) = self.gap() {
                        cluster.record(format_args!("writes continue after {:.1} s", gap.as_secs_f64()));
                    }
                    self.last_acknowledged.set(Some(Instant::now()));
                    self.rejection.replace(None);
                }
                Err(status) if is_temporary(&status) => {}
                Err(status) => {
                    if self.rejection.replace(Some(status.message().to_owned())).is_none() {
                        cluster.record(format_args!("writes are rejected: {}", status.message()));
                    }
                }
            }
        }
    }

    /// An attempt that timed out may be applied later, so it must not change a key that exists.
    async fn write(&self, member: &Member) -> Result<(), Status> {
        let number = self.counts().acknowledged + 1;
        let oldest = self.writes.borrow().front().map_or(number, |write| write.number);
        // A wider range would visit all deleted keys that are not compacted yet.
        let from = key(oldest.saturating_sub(WRITES_MAX as u64));
        let checked = DeleteRangeRequest { key: from.into(), range_end: key(oldest).into(), prev_kv: false };
        let new = key(number);
        let changes = [put(&new, value(number), 0), Op::RequestDeleteRange(checked)];
        let request = when(vec![is_missing(&new)], changes, Some(only(&new)));
        let response = member.ask(KvClient::new(member.channel.clone()).txn(request)).await?;
        let newest = response.header.unwrap_or_default().revision;
        let revision = match existing_key(response) {
            None => newest,
            Some(earlier) if earlier.value == value(number) => earlier.mod_revision,
            Some(_) => {
                return Err(Status::already_exists(format!("delete {new}, which another client wrote")));
            }
        };
        self.writes.borrow_mut().push_back(Write { number, revision });
        self.counts.borrow_mut().acknowledged = number;
        Ok(())
    }

    /// Records an event for a loss, and when all running members were checked after a change by the user.
    pub async fn keep_checking(&self, cluster: &Cluster) -> Infallible {
        let mut reported = None;
        loop {
            let changes = cluster.changes.get();
            let before = self.counts();
            let members = cluster.running(0);
            let mut checked = Vec::new();
            sleep(CHECK_INTERVAL).await;
            for member in &members {
                if self.check(member).await.is_ok() && member.read_back.get() > before.acknowledged {
                    checked.push(member.name.to_string());
                }
            }
            let counts = self.counts();
            if counts.lost > before.lost {
                cluster.record(format_args!("acknowledged writes were LOST: {counts}"));
            }
            let is_complete = !members.is_empty() && checked.len() == members.len();
            if is_complete && changes == cluster.changes.get() && reported != Some(changes) {
                reported = Some(changes);
                cluster.record(format_args!("checked {}: {counts}", checked.join(", ")));
            }
        }
    }

    /// The read is linearizable, so it must include each write that was acknowledged before it began.
    pub async fn check(&self, member: &Member) -> Result<(), Status> {
        let expected = self.writes.borrow().clone();
        let (Some(first), Some(last)) = (expected.front(), expected.back()) else { return Ok(()) };
        let mut client = KvClient::new(member.channel.clone());
        let all = RangeRequest { range_end: key(last.number + 1).into(), ..only(&key(first.number)) };
        let found = member.ask(client.range(all)).await?.kvs;
        for write in expected.iter().filter(|write| !write.is_in(&found)) {
            let then = RangeRequest { revision: write.revision, ..only(&key(write.number)) };
            let history = member.ask(client.range(then)).await.map(|response| response.kvs);
            match write.absence(history)? {
                Absence::ChangedLater => {}
                Absence::Lost => self.counts.borrow_mut().lost += 1,
                Absence::Unknown => self.counts.borrow_mut().unknown += 1,
            }
            self.writes.borrow_mut().retain(|kept| kept.number != write.number);
        }
        self.writes.borrow_mut().retain(|kept| kept.number + WRITES_KEPT as u64 > last.number);
        member.read_back.set(last.number);
        let mut counts = self.counts.borrow_mut();
        counts.read_back = counts.read_back.max(last.number);
        Ok(())
    }
}

impl Write {
    /// `found` is ordered by key.
    fn is_in(&self, found: &[KeyValue]) -> bool {
        let key = key(self.number);
        let at = found.binary_search_by(|row| row.key[..].cmp(key.as_bytes()));
        at.is_ok_and(|at| found[at].mod_revision == self.revision && found[at].value == value(self.number))
    }

    /// `history` is the result of reading the key at the acknowledged revision.
    fn absence(&self, history: Result<Vec<KeyValue>, Status>) -> Result<Absence, Status> {
        match history {
            Ok(found) if self.is_in(&found) => Ok(Absence::ChangedLater),
            Ok(_) => Ok(Absence::Lost),
            Err(status) if status.message().ends_with("is a future revision") => Ok(Absence::Lost),
            Err(status) if status.message().ends_with("has been compacted") => Ok(Absence::Unknown),
            Err(status) => Err(status),
        }
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { acknowledged, read_back, lost, unknown } = *self;
        write!(out, "{acknowledged} writes acknowledged, {read_back} read back, {lost} lost")?;
        if unknown > 0 {
            write!(out, ", {unknown} unknown")?;
        }
        Ok(())
    }
}

fn key(number: u64) -> String {
    format!("demo/orders/{number:012}")
}

fn value(number: u64) -> String {
    format!(r#"{{"order":{number},"items":{}}}"#, number % 7 + 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_lost_unless_its_revision_has_its_value() {
        let write = Write { number: 7, revision: 20 };
        let row = |number: u64, mod_revision: i64| {
            vec![KeyValue {
                key: key(7).into(),
                value: value(number).into(),
                mod_revision,
                ..KeyValue::default()
            }]
        };
        let error = |text: &str| Status::out_of_range(format!("etcdserver: mvcc: required revision {text}"));
        for (history, expected) in [
            (Ok(row(7, 20)), Some(Absence::ChangedLater)),
            (Ok(row(7, 19)), Some(Absence::Lost)),
            (Ok(row(8, 20)), Some(Absence::Lost)),
            (Ok(Vec::new()), Some(Absence::Lost)),
            (Err(error("is a future revision")), Some(Absence::Lost)),
            (Err(error("has been compacted")), Some(Absence::Unknown)),
            (Err(Status::unavailable("etcdserver: no leader")), None),
        ] {
            assert_eq!(write.absence(history).ok(), expected);
        }
    }
}
