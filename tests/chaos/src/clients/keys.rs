//! Puts, ranges, deletes and transactions on a few keys.

use super::{Clients, Worker};
use harness::random::Random;
use quorate_checker::history::{
    Compare, DeleteRange, Key, KeyValue, Keys, OpId, Put, Range, Relation, Request, Response, SortOrder,
    SortTarget, Target, Txn,
};

/// Number of clients for each member. The first `READERS` only read, so no write holds them up during a fault.
pub const CLIENTS: usize = 5;
const READERS: usize = 2;
/// Few keys make conflicts frequent.
const KEYS: u64 = 10;
/// Reads go back by up to this number of revisions.
const PAST_REVISIONS: u64 = 100;

/// Returns a value if a write has succeeded.
pub async fn step(worker: &mut Worker<'_>, number: usize) -> Option<()> {
    let clients = worker.clients;
    if number < READERS {
        worker.send(|_, random| read(clients, random)).await;
        None
    } else if worker.random.one_in(5) {
        update(worker).await
    } else {
        worker.send(|op, random| write(clients, op, random)).await.map(drop)
    }
}

fn key(clients: &Clients, number: u64) -> Key {
    clients.key(&format!("k/{}", number % KEYS))
}

/// One key, a few, or all.
pub fn some_keys(clients: &Clients, random: &mut Random) -> Keys {
    let first = random.below(KEYS);
    match random.below(8) {
        0 => Keys::below(&clients.key("k")),
        1 if first + 3 < KEYS => Keys { key: key(clients, first), end: Some(key(clients, first + 3)) },
        _ => Keys::one(key(clients, first)),
    }
}

/// The value is the number of the operation, so it names its writer.
pub fn put(key: Key, op: OpId) -> Put {
    Put { key, value: op.to_string().into_bytes(), ..Put::default() }
}

fn get(keys: Keys) -> Request {
    Request::Range(Range { keys, ..Range::default() })
}

/// The first key-value in the response to a range.
pub fn first_kv(response: Response) -> Option<KeyValue> {
    if let Response::Range { kvs, .. } = response { kvs.into_iter().next() } else { None }
}

/// A txn that writes only if a field of a key has the expected value.
pub fn guarded(key: Key, target: Target, write: Request) -> Request {
    let compare = Compare { keys: Keys::one(key), relation: Relation::Equal, target };
    Request::Txn(Txn {
        failure: vec![get(compare.keys.clone())],
        compare: vec![compare],
        success: vec![write],
    })
}

fn read(clients: &Clients, random: &mut Random) -> Request {
    let mut range =
        Range { keys: some_keys(clients, random), limit: random.of(&[0, 0, 2]), ..Range::default() };
    match random.below(12) {
        0 | 1 => range.serializable = true,
        2 => {
            range.revision =
                (clients.recorder.newest_revision() + 3 - random.below(PAST_REVISIONS) as i64).max(0)
        }
        3 => range.keys_only = true,
        4 => (range.count_only, range.limit) = (true, 0),
        5 => range.sort = Some((SortTarget::Key, SortOrder::Descend)),
        6 => {
            let success = vec![Request::Range(range), get(some_keys(clients, random))];
            return Request::Txn(Txn { success, ..Txn::default() });
        }
        _ => {}
    }
    Request::Range(range)
}

fn write(clients: &Clients, op: OpId, random: &mut Random) -> Request {
    let (first, prev_kv) = (random.below(KEYS), random.one_in(2));
    let put = |offset| Request::Put(Put { prev_kv, ..put(key(clients, first + offset), op) });
    let delete = |keys| Request::DeleteRange(DeleteRange { keys, prev_kv });
    match random.below(10) {
        0..6 => put(0),
        6..8 => delete(some_keys(clients, random)),
        _ => {
            let relation =
                random.of(&[Relation::Equal, Relation::NotEqual, Relation::Greater, Relation::Less]);
            let target = Target::Version(random.below(4) as i64);
            Request::Txn(Txn {
                compare: vec![Compare { keys: some_keys(clients, random), relation, target }],
                success: vec![put(0), get(some_keys(clients, random)), put(1)],
                failure: vec![delete(Keys::one(key(clients, first))), put(2)],
            })
        }
    }
}

/// Reads a key, and writes it if it has not changed since, as Kubernetes does.
async fn update(worker: &mut Worker<'_>) -> Option<()> {
    let key = key(worker.clients, worker.random.below(KEYS));
    let old = first_kv(worker.read(Keys::one(key.clone())).await?).unwrap_or_default();
    let target =
        if worker.random.one_in(3) { Target::Value(old.value) } else { Target::Mod(old.mod_revision) };
    worker.send(|op, _| guarded(key.clone(), target, Request::Put(put(key, op)))).await.map(drop)
}
