//! Transactions. The conditions of a txn are evaluated on the state before it, and select its branches. The
//! ops of these branches are checked, and then run in order within one revision.

use super::EncodedKeyValue;
use super::deletion::Deletion;
use super::meter::{KEY_WORK_BYTES, Meter, ROW_WORK_BYTES, at_once, in_one_slice};
use super::read::range;
use super::recorder::Recorder;
use super::revision_id::last_of;
use super::stop::Stop;
use super::store::{KeyBounds, Store};
use super::unread::defer;
use crate::command::walk::{Branches, Visitor, walk};
use crate::command::{
    ApplyError, Compare, CompareResult, CompareTarget, DeleteRange, DeleteRangeReply, Op, OpReply, Put,
    PutReply, Range, RangeReply, SizeLimit, Txn, TxnReply, ValueForm,
};
use crate::storage::compression;
use crate::storage::{Direction, ReadFailed, StateReader};
use crate::types::{KeyRange, LeaseId, Revision, RevisionId};
use alloc::vec::Vec;
use bytes::Bytes;
use core::cmp::Ordering;
use core::convert::Infallible;
use core::task::Poll;

/// The ranges of a command may do the work of reading this many bytes while other writes wait.
pub(crate) const APPLY_READ_BYTES: u64 = 2 << 20;

/// The results of the compares: first those of the txn itself, then those of each nested txn that is
/// executed, in order.
pub(crate) type Path = Vec<bool>;

/// Evaluates all compares on the state before the txn.
pub(crate) fn path<R: StateReader>(store: &Store<R>, txn: &Txn) -> Result<Path, ReadFailed> {
    struct Decide<'s, R: StateReader> {
        store: &'s Store<R>,
        path: Path,
    }
    impl<R: StateReader> Visitor<'_> for Decide<'_, R> {
        type Error = ReadFailed;
        fn enter(&mut self, txn: &Txn) -> Result<Branches, ReadFailed> {
            let holds = at_once(all_hold(self.store, txn, &mut Meter::unlimited()))?;
            self.path.push(holds);
            Ok(Branches::One(holds))
        }
        fn op(&mut self, _: &Op) -> Result<(), ReadFailed> {
            Ok(())
        }
    }
    let mut decide = Decide { store, path: Vec::with_capacity(1) };
    walk(txn, &mut decide)?;
    Ok(decide.path)
}

/// The next element of a path. A path has one element for each txn that a walk enters.
fn follow(path: &mut core::slice::Iter<'_, bool>) -> bool {
    *path.next().expect("a path has one element for each txn")
}

async fn all_hold<R: StateReader>(
    store: &Store<R>,
    txn: &Txn,
    meter: &mut Meter,
) -> Result<bool, ReadFailed> {
    for compare in &txn.compare {
        if !compare_holds(store, compare, meter).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

async fn compare_holds<R: StateReader>(
    store: &Store<R>,
    compare: &Compare,
    meter: &mut Meter,
) -> Result<bool, ReadFailed> {
    let bounds = KeyBounds::of(&compare.range);
    let mut empty = true;
    let is_equality = matches!(compare.result, CompareResult::Equal | CompareResult::NotEqual);
    let checksum = match &compare.target {
        CompareTarget::Value(value) if is_equality => Some(compression::Value::Plain(value).checksum()),
        _ => None,
    };
    for (record, version) in store.find(&bounds, store.revision, Direction::Forward) {
        empty = false;
        // A request of a few bytes should not make all members read large values.
        let differs = checksum.is_some_and(|checksum| checksum != version.checksum);
        let reads_row = matches!(compare.target, CompareTarget::Value(_)) && !differs;
        meter
            .spend(if reads_row { ROW_WORK_BYTES + u64::from(version.length) } else { KEY_WORK_BYTES })
            .await;
        let order = match &compare.target {
            CompareTarget::Version(number) => version.number.cmp(number),
            CompareTarget::Create(revision) => version.create.cmp(revision),
            CompareTarget::Mod(revision) => version.id.main.cmp(revision),
            CompareTarget::Lease(lease) => version.lease.cmp(lease),
            CompareTarget::Value(_) if differs => Ordering::Less,
            CompareTarget::Value(value) => store.row(record, &version)?.fields().value.cmp(value),
        };
        if !satisfies(order, compare.result) {
            return Ok(false);
        }
    }
    // If no key exists, every number compares as 0, and comparing a value fails.
    Ok(!empty
        || match &compare.target {
            CompareTarget::Version(number) => satisfies(0.cmp(number), compare.result),
            CompareTarget::Create(revision) | CompareTarget::Mod(revision) => {
                satisfies(0.cmp(&revision.0), compare.result)
            }
            CompareTarget::Lease(lease) => satisfies(0.cmp(&lease.0), compare.result),
            CompareTarget::Value(_) => false,
        })
}

fn satisfies(order: Ordering, result: CompareResult) -> bool {
    match result {
        CompareResult::Equal => order == Ordering::Equal,
        CompareResult::NotEqual => order != Ordering::Equal,
        CompareResult::Greater => order == Ordering::Greater,
        CompareResult::Less => order == Ordering::Less,
    }
}

/// Checks the ops on the path taken, on the state before the txn. A txn that fails here changes nothing.
pub(crate) fn check<R: StateReader>(store: &Store<R>, txn: &Txn, path: &[bool]) -> Result<(), ApplyError> {
    struct Check<'s, R: StateReader> {
        store: &'s Store<R>,
        path: core::slice::Iter<'s, bool>,
        kept_bytes: u64,
    }
    impl<R: StateReader> Visitor<'_> for Check<'_, R> {
        type Error = ApplyError;
        fn enter(&mut self, _: &Txn) -> Result<Branches, ApplyError> {
            Ok(Branches::One(follow(&mut self.path)))
        }
        fn op(&mut self, op: &Op) -> Result<(), ApplyError> {
            match op {
                Op::Range(request) => check_range(self.store, request),
                Op::Put(put) => {
                    // The values may have grown since the txn was proposed.
                    let kept = put.ignore_value.then(|| self.store.index.get(&put.key)?.live()).flatten();
                    self.kept_bytes += kept.map_or(0, |version| u64::from(version.length));
                    SizeLimit::KEPT_VALUES.check(self.kept_bytes).map_err(|_| ApplyError::KeepsTooMuch)?;
                    check_put(self.store, put)
                }
                Op::DeleteRange(_) | Op::Txn(_) => Ok(()),
            }
        }
    }
    walk(txn, &mut Check { store, path: path.iter(), kept_bytes: 0 })
}

/// Visits the ops on the path taken.
pub(crate) fn visit_taken<'a>(txn: &'a Txn, path: &[bool], visit: impl FnMut(&'a Op)) {
    struct Taken<'p, F>(core::slice::Iter<'p, bool>, F);
    impl<'a, F: FnMut(&'a Op)> Visitor<'a> for Taken<'_, F> {
        type Error = Infallible;
        fn enter(&mut self, _: &Txn) -> Result<Branches, Infallible> {
            Ok(Branches::One(follow(&mut self.0)))
        }
        fn op(&mut self, op: &'a Op) -> Result<(), Infallible> {
            (self.1)(op);
            Ok(())
        }
    }
    let Ok(()) = walk(txn, &mut Taken(path.iter(), visit));
}

/// Returns an error if a put is not possible on this state.
pub(crate) fn check_put<R: StateReader>(store: &Store<R>, put: &Put) -> Result<(), ApplyError> {
    if put.lease != LeaseId(0) && !store.leases.contains(put.lease) {
        return Err(ApplyError::LeaseNotFound);
    }
    check_previous(store, put)
}

/// Inside a txn, revision 0 is the newest one, and any other must be readable before the txn. A negative
/// revision is compacted, except that -1 is readable before the first compaction.
fn check_range<R: StateReader>(store: &Store<R>, request: &Range) -> Result<(), ApplyError> {
    match request.revision {
        Revision(0) => Ok(()),
        revision if revision > store.revision => Err(ApplyError::FutureRevision),
        revision if revision < store.compact_revision => Err(ApplyError::Compacted),
        _ => Ok(()),
    }
}

fn check_previous<R: StateReader>(store: &Store<R>, put: &Put) -> Result<(), ApplyError> {
    let needed = put.ignore_value || put.ignore_lease;
    let exists = || store.index.get(put.key.as_ref()).is_some_and(|record| record.live().is_some());
    if needed && !exists() { Err(ApplyError::KeyNotFound) } else { Ok(()) }
}

/// Evaluates a txn of ranges only. Any other op returns `KeyNotFound`, as etcd does for an op of unknown
/// kind.
pub(crate) async fn read<R: StateReader>(
    store: &Store<R>,
    txn: &Txn,
    meter: &mut Meter,
) -> Result<TxnReply, Stop> {
    let succeeded = all_hold(store, txn, meter).await?;
    let mut responses = Vec::new();
    for op in txn.branch(succeeded) {
        let Op::Range(request) = op else { return Err(ApplyError::KeyNotFound.into()) };
        check_range(store, request)?;
        responses.push(OpReply::Range(range(store, request, meter).await?));
    }
    Ok(TxnReply { revision: store.revision, succeeded, responses })
}

/// Writes the changes of one command as one revision.
#[derive(Debug)]
pub(crate) struct TxnWriter<'a, R: StateReader> {
    pub store: &'a mut Store<R>,
    recorder: Recorder<'a>,
    deletion: Deletion,
    values: ValueForm,
    next: RevisionId,
    /// `Some` if this member replies to the client. Ranges and previous values are read only then.
    reply: Option<Meter>,
    /// Whether a range has exceeded [`APPLY_READ_BYTES`].
    defers: bool,
}

impl<'a, R: StateReader> TxnWriter<'a, R> {
    pub fn new(
        store: &'a mut Store<R>,
        recorder: Recorder<'a>,
        deletion: Deletion,
        values: ValueForm,
        reply_bytes: Option<u64>,
    ) -> Self {
        let next = RevisionId { main: store.revision.next(), sub: 0 };
        let reply = reply_bytes.map(|bytes| Meter::new(knob!(APPLY_READ_BYTES, 200), bytes));
        Self { store, recorder, deletion, values, next, reply, defers: false }
    }

    /// Reads the state after the changes so far.
    fn range(&mut self, request: &Range, may_defer: bool) -> Result<RangeReply, Stop> {
        let Some(meter) = &mut self.reply else { return Ok(RangeReply::default()) };
        let mut reply = if !may_defer {
            at_once(range(self.store, request, meter))?
        } else if !self.defers
            && let Poll::Ready(reply) = in_one_slice(range(self.store, request, meter))
        {
            reply?
        } else {
            self.defers = true;
            defer(self.store, request)?
        };
        if let Some(unread) = &mut reply.unread
            && unread.through == last_of(self.next.main)
        {
            unread.through.sub = self.next.sub.saturating_sub(1);
        }
        Ok(reply)
    }

    /// Reads the keys that an op is about to change, if the client wants them.
    fn previous(&mut self, is_wanted: bool, key: &Bytes, end: &Bytes) -> Result<RangeReply, Stop> {
        if !is_wanted || key.is_empty() {
            return Ok(RangeReply::default());
        }
        let range = KeyRange { key: key.clone(), end: end.clone() };
        self.range(&Range { range, ..Range::default() }, false)
    }

    pub fn put(&mut self, put: &Put) -> Result<PutReply, Stop> {
        let RangeReply { mut kvs, unread, .. } = self.previous(put.prev_kv, &put.key, &Bytes::new())?;
        let kept = if put.ignore_value { self.current(&put.key)?.map(|kv| kv.value()) } else { None };
        let lease = if put.ignore_lease { self.current_lease(&put.key) } else { put.lease };
        let id = self.take_id();
        self.store.counts.puts += 1;
        let mut write = |value: compression::Value<'_>| {
            self.store.counts.put_bytes += (put.key.len() + value.len()) as u64;
            self.store.kept_bytes += if put.ignore_value { value.stored().len() as u64 } else { 0 };
            self.recorder.add(&put.key, self.store.put(id, &put.key, value, lease));
        };
        match kept {
            Some(kept) => compression::with_smallest(&kept, write),
            None => write(self.values.value_of(put)),
        }
        Ok(PutReply { revision: self.store.revision, prev_kv: kvs.pop(), unread })
    }

    pub fn delete_range(&mut self, request: &DeleteRange) -> Result<DeleteRangeReply, Stop> {
        let bounds = KeyBounds::of(&request.range);
        let KeyRange { key, end } = &request.range;
        let RangeReply { kvs: prev_kvs, unread, .. } = self.previous(request.prev_kv, key, end)?;
        self.store.counts.deletes += 1;
        let deleted =
            self.store.delete_all(self.next, &bounds, &mut self.deletion, |key, version, stored| {
                self.recorder.add_tombstone(key, version, stored);
            });
        self.next.sub += deleted;
        Ok(DeleteRangeReply { revision: self.store.revision, deleted: deleted.into(), prev_kvs, unread })
    }

    /// Ends an existing lease and deletes its keys in ascending order.
    pub fn end_lease(&mut self, lease: LeaseId) {
        self.store.end_lease(lease, &mut self.deletion, |key, version, stored| {
            self.recorder.add_tombstone(key, version, stored);
        });
    }

    /// Runs a txn along a path that was already checked. As in etcd, only the outermost reply has a revision.
    pub fn txn(&mut self, txn: &Txn, path: &[bool]) -> Result<TxnReply, Stop> {
        let mut run =
            Run { writer: self, path: path.iter(), open: Vec::new(), done: TxnReply::default(), ops: 0 };
        walk(txn, &mut run)?;
        let mut reply = run.done;
        let ops = run.ops;
        self.store.counts.txns += u64::from(ops > 1);
        reply.revision = self.store.revision;
        Ok(reply)
    }

    fn take_id(&mut self) -> RevisionId {
        let id = self.next;
        self.next.sub = id.sub.checked_add(1).expect("a revision has less than 4 billion changes");
        id
    }

    fn current(&self, key: &[u8]) -> Result<Option<EncodedKeyValue>, ReadFailed> {
        let Some(record) = self.store.index.get(key) else { return Ok(None) };
        record.live().map(|version| self.store.row(record, &version)).transpose()
    }

    fn current_lease(&self, key: &[u8]) -> LeaseId {
        self.store.index.get(key).and_then(|record| record.live()).map_or(LeaseId(0), |version| version.lease)
    }
}

/// The state of a txn that runs in a [`TxnWriter`].
struct Run<'w, 'a, R: StateReader> {
    writer: &'w mut TxnWriter<'a, R>,
    path: core::slice::Iter<'w, bool>,
    /// Replies of the open txns, outermost first.
    open: Vec<TxnReply>,
    /// The reply of the outermost txn, once it has ended.
    done: TxnReply,
    ops: usize,
}

impl<R: StateReader> Run<'_, '_, R> {
    fn push_reply(&mut self, reply: OpReply) {
        self.open.last_mut().expect("an op is in a txn").responses.push(reply);
    }
}

impl<R: StateReader> Visitor<'_> for Run<'_, '_, R> {
    type Error = Stop;

    fn enter(&mut self, _: &Txn) -> Result<Branches, Stop> {
        let succeeded = follow(&mut self.path);
        self.open.push(TxnReply { succeeded, ..TxnReply::default() });
        Ok(Branches::One(succeeded))
    }

    fn op(&mut self, op: &Op) -> Result<(), Stop> {
        self.ops += 1;
        let reply = match op {
            Op::Range(request) if self.writer.reply.is_some() => {
                self.writer.store.counts.ranges += 1;
                OpReply::Range(self.writer.range(request, true)?)
            }
            Op::Range(_) | Op::Txn(_) => return Ok(()),
            Op::Put(put) => OpReply::Put(self.writer.put(put)?),
            Op::DeleteRange(request) => OpReply::DeleteRange(self.writer.delete_range(request)?),
        };
        self.push_reply(reply);
        Ok(())
    }

    fn leave(&mut self) -> Result<(), Stop> {
        let reply = self.open.pop().expect("a txn ends after it began");
        if self.open.is_empty() {
            self.done = reply;
        } else {
            self.push_reply(OpReply::Txn(reply));
        }
        Ok(())
    }
}
