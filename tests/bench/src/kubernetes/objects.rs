//! The keys of a Kubernetes cluster, and the requests with which an API server writes and lists them.

use super::{PENDING_MAX, Plan, members::Members};
use bytes::Bytes;
use harness::{
    load::{
        Until,
        connection::{Connection, GRANT, RANGE, REVOKE, TXN},
    },
    prelude::*,
};
use prost::Message as _;
use quorate_web::proto::etcdserverpb::{
    compare::{CompareResult, TargetUnion},
    response_op::Response,
};
use std::cell::Cell;
use tokio::sync::Semaphore;

pub const ROOT: &str = "/registry/";
pub const NAMESPACES: usize = 500;
/// Keys in one page of a list, the default of Kubernetes' clients.
const PAGE_KEYS: i64 = 500;
/// Divisible by the usual numbers of members, so that each receives the same share.
const CONNECTIONS: usize = 6;
/// Number of clients that fill the store, and the most puts in each of their transactions.
const FILL_CLIENTS: usize = 96;
const FILL_OPS_MAX: usize = 128;
/// Number of etcd leases that are granted before their first event, so that no event waits for a grant.
const LEASES_AHEAD: usize = 8;
/// The load revokes its leases itself, so the number of events does not depend on the duration of the fill.
const LEASE_TTL_S: i64 = 7 * 24 * 3_600;
/// Replaces the mod revision of a key while a write to this key is pending.
const PENDING: i64 = -1;

/// One kind of objects.
#[derive(Debug)]
pub struct Kind {
    pub name: &'static str,
    pub keys: usize,
    pub value_bytes: usize,
    /// Writes per second. For clients without a pause, only the ratio between the kinds matters.
    pub rate: u32,
    pub choice: Choice,
}

/// The key of the next write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Choice {
    Random,
    InTurn,
    /// A new key with an etcd lease. The oldest keys end with their lease.
    New,
}

impl Kind {
    pub fn prefix(&self) -> String {
        format!("{ROOT}{}/", self.name)
    }

    /// Neighbouring numbers give distant keys.
    pub fn key(&self, number: usize) -> String {
        let (name, namespace) = (self.name, number % NAMESPACES);
        format!("{ROOT}{name}/namespace-{namespace:03}/workload-{:016x}", scramble(number))
    }

    /// The request for the page that begins at `key`. Revision 0 is the newest.
    pub fn page(&self, key: Bytes, revision: i64) -> RangeRequest {
        let range_end = prefix_end(&self.prefix()).into();
        RangeRequest { key, range_end, revision, limit: PAGE_KEYS, ..RangeRequest::default() }
    }
}

/// The end of the range of all keys with a prefix that ends in a slash.
pub fn prefix_end(prefix: &str) -> String {
    format!("{}0", prefix.trim_end_matches('/'))
}

/// Different numbers give different results, which look random.
fn scramble(number: usize) -> u64 {
    let spread = spread(number);
    (spread ^ (spread >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93)
}

/// Consecutive numbers cover all results evenly, because the factor is the golden ratio.
fn spread(number: usize) -> u64 {
    (number as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

/// Scales any number to one below `bound`.
fn below(number: u64, bound: usize) -> usize {
    ((u128::from(number) * bound as u128) >> 64) as usize
}

/// IDs are as large as those that a server chooses.
fn lease_id(number: usize) -> i64 {
    (0x694d << 48) + number as i64
}

/// The client's knowledge of one kind.
struct Known<'a> {
    kind: &'a Kind,
    /// The mod revision of each key; empty if keys are never updated.
    revisions: Vec<Cell<i64>>,
    writes: Cell<usize>,
}

/// The client that writes all objects of a plan.
pub struct Objects<'a> {
    plan: &'a Plan,
    known: Vec<Known<'a>>,
    connections: Vec<Connection>,
    /// No more writes are pending than a kind has keys, so each write finds a key without a pending write.
    turns: Semaphore,
    /// Keys that the fill and the load have written.
    pub written: Cell<usize>,
}

impl<'a> Objects<'a> {
    pub async fn connect(members: &Members, plan: &'a Plan) -> Result<Self> {
        let know = |kind: &'a Kind| Known {
            kind,
            revisions: vec![Cell::new(0); if kind.choice == Choice::New { 0 } else { kind.keys }],
            writes: Cell::new(0),
        };
        Ok(Self {
            plan,
            known: plan.kinds.iter().map(know).collect(),
            connections: members.connect_many(CONNECTIONS).await?,
            turns: Semaphore::new(plan.kinds.iter().map(|kind| kind.keys).fold(PENDING_MAX, usize::min)),
            written: Cell::new(0),
        })
    }

    fn connection(&self, number: usize) -> &Connection {
        &self.connections[number % CONNECTIONS]
    }

    fn put(&self, kind: &Kind, key: usize, value: usize) -> PutRequest {
        PutRequest {
            key: kind.key(key).into(),
            value: self.plan.values.get(value, kind.value_bytes),
            lease: if kind.choice == Choice::New { lease_id(key / self.plan.events_per_lease) } else { 0 },
            ..PutRequest::default()
        }
    }

    async fn grant(&self, lease: usize) -> Result<()> {
        let request = LeaseGrantRequest { id: lease_id(lease), ttl: LEASE_TTL_S };
        self.connection(lease).discard(GRANT, &request).await?;
        Ok(())
    }

    /// Writes every key once.
    pub async fn fill(&self) -> Result<()> {
        // Pods are last, because the load soon needs their previous values, as in a cluster that runs.
        for Known { kind, revisions, .. } in self.known.iter().rev() {
            if kind.choice == Choice::New {
                let leases = Until::Operations(kind.keys / self.plan.events_per_lease + LEASES_AHEAD);
                load::run(FILL_CLIENTS, leases, async |_, lease| self.grant(lease).await).await?;
            }
            let each = (self.plan.fill_bytes / kind.value_bytes).clamp(1, FILL_OPS_MAX);
            let write = async |client, batch: usize| {
                let keys = batch * each..kind.keys.min((batch + 1) * each);
                let puts = keys.clone().map(|key| message::op(self.put(kind, key, key)));
                let txn = message::all(puts.collect::<Vec<_>>());
                // A server with little memory may reject a part of this flood.
                let send = async || Ok(Some(self.connection(client).call(TXN, &txn).await?));
                let response = eventually("a transaction of the fill succeeds", send).await?;
                let revision = TxnResponse::decode(response)?.header.unwrap_or_default().revision;
                self.written.set(self.written.get() + keys.len());
                revisions.get(keys).into_iter().flatten().for_each(|known| known.set(revision));
                Ok(())
            };
            load::run(FILL_CLIENTS, Until::Operations(kind.keys.div_ceil(each)), write).await?;
        }
        Ok(())
    }

    /// Sends the write of the load with this number.
    pub async fn write(&self, number: usize) -> Result<()> {
        let _turn = self.turns.acquire().await?;
        let Known { kind, revisions, writes } = &self.known[kind_of(&self.plan.kinds, number)];
        let count = writes.replace(writes.get() + 1);
        let first = match kind.choice {
            Choice::Random => below(scramble(count), kind.keys),
            Choice::InTurn => count % kind.keys,
            Choice::New => return self.create(kind, count).await,
        };
        let key = (first..kind.keys).chain(0..first).find(|key| revisions[*key].get() != PENDING);
        let key = key.expect("fewer writes are pending than there are keys");
        let expected = revisions[key].replace(PENDING);
        let outcome = self.put_if(self.put(kind, key, kind.keys + count), expected, number).await;
        revisions[key].set(outcome.as_ref().map_or(expected, |(_, revision)| *revision));
        // This is possible only after a failed write with an unknown outcome.
        ensure!(outcome?.0, "{} does not have the mod revision {expected}", kind.key(key));
        Ok(())
    }

    /// Creates a key. The first key of a lease also grants a later lease, and revokes the oldest one.
    async fn create(&self, kind: &Kind, count: usize) -> Result<()> {
        let (key, each) = (kind.keys + count, self.plan.events_per_lease);
        let leases = async {
            if count.is_multiple_of(each) {
                let oldest = LeaseRevokeRequest { id: lease_id(count / each) };
                let revoke = self.connection(count / each).discard(REVOKE, &oldest);
                let (granted, revoked) = tokio::join!(self.grant(key / each + LEASES_AHEAD), revoke);
                granted?;
                revoked?;
            }
            anyhow::Ok(())
        };
        let (created, leases) = tokio::join!(self.put_if(self.put(kind, key, key), 0, count), leases);
        ensure!(created?.0, "{} exists before its creation", kind.key(key));
        leases
    }

    /// Puts a key if it has the expected mod revision. Returns whether it had, and its mod revision now.
    async fn put_if(&self, put: PutRequest, expected: i64, turn: usize) -> Result<(bool, i64)> {
        let compare = message::compare("", CompareResult::Equal, TargetUnion::ModRevision(expected));
        let read = || message::op(RangeRequest { key: put.key.clone(), ..RangeRequest::default() });
        let txn = TxnRequest {
            compare: vec![Compare { key: put.key.clone(), ..compare }],
            failure: (expected != 0).then(read).into_iter().collect(),
            success: vec![message::op(put)],
        };
        let mut response = TxnResponse::decode(self.connection(turn).call(TXN, &txn).await?)?;
        self.written.set(self.written.get() + usize::from(response.succeeded));
        let revision = match response.responses.pop().and_then(|op| op.response) {
            Some(Response::ResponseRange(range)) => range.kvs.first().map_or(0, |kv| kv.mod_revision),
            _ => response.header.unwrap_or_default().revision,
        };
        Ok((response.succeeded, revision))
    }
}

/// The index of the kind of a write. The kinds are mixed evenly, in the ratio of their rates.
fn kind_of(kinds: &[Kind], number: usize) -> usize {
    let slot = below(spread(number), kinds.iter().map(|kind| kind.rate as usize).sum());
    let mut end = 0;
    let has_slot = |kind: &Kind| {
        end += kind.rate as usize;
        slot < end
    };
    kinds.iter().position(has_slot).expect("the slot is below the sum of the rates")
}

/// Reads all keys of a kind that has no deletes, in pages at the revision of the first page.
pub async fn list(members: &Members, kind: &Kind) -> Result<()> {
    let connection = members.connect(0).await?;
    let (mut request, mut left) = (kind.page(kind.prefix().into(), 0), kind.keys);
    while left > 0 {
        let page = RangeResponse::decode(connection.call(RANGE, &request).await?)?;
        ensure!(usize::try_from(page.count)? == left, "a page counts {} keys, not {left}", page.count);
        let last = page.kvs.last().context("a page is empty")?;
        left = left.checked_sub(page.kvs.len()).context("a page has more keys than it counts")?;
        request.key = [&last.key[..], b"\0"].concat().into();
        if request.revision == 0 {
            request.revision = page.header.unwrap_or_default().revision;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_gets_its_rate_in_every_second() {
        let kind = |rate| Kind { name: "", keys: 0, value_bytes: 0, rate, choice: Choice::Random };
        let kinds = [700, 500, 17, 400].map(kind);
        for second in [0, 1, 1_800] {
            let mut counts = [0_u32; 4];
            (second * 1_617..).take(1_617).for_each(|number| counts[kind_of(&kinds, number)] += 1);
            assert!(
                counts.iter().zip(&kinds).all(|(count, kind)| count.abs_diff(kind.rate) <= 3),
                "{counts:?}"
            );
        }
    }
}
