//! Draws the content of a store from the seed, writes it, and checks results against it.

use super::v2;
use bytes::Bytes;
use harness::{
    load::{Until, text_value},
    prelude::*,
    random::Random,
    users::{self, Access},
};
use quorate_web::proto::{authpb::UserAddOptions, mvccpb::KeyValue};
use std::collections::BTreeMap;

/// The prefix of all drawn keys, and the end of its range.
pub const ALL: [&str; 2] = ["/data/", "/data0"];
/// A tenth of the drawn keys.
pub const TENTH: [&str; 2] = ["/data/0", "/data/1"];
/// Keys that are deleted, but not compacted.
const DELETED: [&str; 2] = ["/deleted/", "/deleted0"];
pub const FOLDERS: usize = 100;
pub const LEASE_TTL_S: i64 = 86_400;

const VALUE_BYTES_MIN: u64 = 64;
const VALUE_BYTES_MAX: u64 = 448;
/// Small calls grow with the store, so that ten times the data is ten times the work in each row.
const KEYS_PER_CALL: usize = 50;
const KEYS_PER_NODE: usize = 10;
/// etcd reads all users for each change of one, so more users would take most of the time of the section.
const KEYS_PER_USER: usize = 200;
const FILL_CLIENTS: usize = 16;

/// The content of a store.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Data {
    /// Keys in folders. Half of them have a second version.
    Keys,
    /// One lease for each call, with one key.
    Leases,
    /// Users, each with a role of the same name.
    Users,
    /// Keys of the v2 API.
    Tree,
}

#[derive(Debug)]
pub struct Drawn {
    /// The current keys and values, in the order in which they were created.
    pub pairs: Vec<(String, Bytes)>,
    pub sorted: BTreeMap<String, Bytes>,
    /// The number of small calls in a row.
    pub calls: usize,
    pub users: usize,
    /// The number of puts to drawn keys.
    pub puts: usize,
    /// The revision at which each key has its first version.
    pub old_revision: i64,
}

impl Drawn {
    pub async fn write(client: &Client, data: Data, keys: usize) -> Result<Self> {
        let (calls, users) = (keys.div_ceil(KEYS_PER_CALL), keys.div_ceil(KEYS_PER_USER));
        let count = match data {
            Data::Keys => keys,
            Data::Leases => calls,
            Data::Users => users,
            Data::Tree => keys.div_ceil(KEYS_PER_NODE),
        };
        let random = &mut Random::new(harness::seed(), 0);
        let pairs = (0..count).map(|number| (draw_key(random, number), draw_value(random))).collect();
        let mut drawn = Self { pairs, sorted: BTreeMap::new(), calls, users, puts: count, old_revision: 0 };
        match data {
            Data::Keys => drawn.write_keys(client, random).await?,
            Data::Leases => drawn.write_leases(client).await?,
            Data::Users => drawn.write_users(client).await?,
            Data::Tree => v2::fill(client, &drawn.pairs)?,
        }
        drawn.sorted = drawn.pairs.iter().cloned().collect();
        Ok(drawn)
    }

    async fn write_keys(&mut self, client: &Client, random: &mut Random) -> Result<()> {
        load::fill(client, self.pairs.len(), |number| self.put("", number)).await?;
        self.old_revision = client.revision().await?;
        let updates = self.pairs.len() / 2;
        self.pairs[..updates].iter_mut().for_each(|(_, value)| *value = draw_value(random));
        load::fill(client, updates, |number| self.put("", number)).await?;
        self.puts += updates;
        load::fill(client, self.calls, |number| self.put(DELETED[0], number)).await?;
        client.delete(message::delete(DELETED[0], DELETED[1])).await?;
        Ok(())
    }

    async fn write_leases(&self, client: &Client) -> Result<()> {
        let grant = async |_, number| Ok(client.grant(lease(number), LEASE_TTL_S).await.map(drop)?);
        load::run(FILL_CLIENTS, Until::Operations(self.calls), grant).await?;
        let put = |number| PutRequest { lease: lease(number), ..self.put("", number) };
        load::fill(client, self.calls, put).await
    }

    async fn write_users(&self, client: &Client) -> Result<()> {
        let add = async |_, number: usize| {
            let name = user(number);
            users::add_role(client, &name, Access::Readwrite, &self.pairs[number].0, "").await?;
            add_user(client, &name, &name).await
        };
        load::run(FILL_CLIENTS, Until::Operations(self.users), add).await.map(drop)
    }

    /// The put of a drawn pair, below a prefix.
    pub fn put(&self, prefix: &str, number: usize) -> PutRequest {
        let (key, value) = &self.pairs[number];
        PutRequest { key: format!("{prefix}{key}").into(), value: value.clone(), ..PutRequest::default() }
    }

    /// The pairs of a range, in the order of their keys.
    pub fn within(&self, [first, end]: [&str; 2]) -> impl Iterator<Item = (&String, &Bytes)> + use<'_> {
        self.sorted.range(first.to_owned()..end.to_owned())
    }

    /// Fails unless `found` has exactly the drawn keys and values, in order.
    pub fn check<'a>(&self, found: impl Iterator<Item = (&'a Bytes, &'a Bytes)>) -> Result<()> {
        let expected = self.sorted.iter().map(|(key, value)| (key.as_bytes(), &value[..]));
        let found = found.map(|(key, value)| (&key[..], &value[..]));
        ensure!(found.eq(expected), "the keys or values differ from the drawn ones");
        Ok(())
    }

    pub fn check_kvs(&self, kvs: &[KeyValue]) -> Result<()> {
        self.check(kvs.iter().map(|kv| (&kv.key, &kv.value)))
    }
}

fn draw_key(random: &mut Random, number: usize) -> String {
    format!("{}{:02}/{:016x}", ALL[0], number % FOLDERS, random.below(u64::MAX))
}

fn draw_value(random: &mut Random) -> Bytes {
    let bytes = VALUE_BYTES_MIN + random.below(VALUE_BYTES_MAX - VALUE_BYTES_MIN + 1);
    text_value(random.below(u32::MAX.into()) as usize, bytes as usize)
}

/// The ID of a lease. With 0, the server would choose one.
pub fn lease(number: usize) -> i64 {
    number as i64 + 1
}

pub fn user(number: usize) -> String {
    format!("user-{number:06}")
}

/// The user has no password, because its hash would cost more than all other work.
pub async fn add_user(client: &Client, name: &str, role: &str) -> Result<()> {
    let options = Some(UserAddOptions { no_password: true });
    client.auth().user_add(AuthUserAddRequest { name: name.into(), options, ..Default::default() }).await?;
    client.auth().user_grant_role(AuthUserGrantRoleRequest { user: name.into(), role: role.into() }).await?;
    Ok(())
}

/// Fails unless a result has the expected number of `things`.
pub fn check_count(things: &str, found: impl TryInto<usize>, expected: usize) -> Result<()> {
    let found = found.try_into().ok().with_context(|| format!("the number of {things} is invalid"))?;
    ensure!(found == expected, "the result has {found} {things}, not {expected}");
    Ok(())
}

/// Fails unless a member has the expected number of keys with this prefix.
pub async fn check_stored(client: &Client, prefix: &str, expected: usize) -> Result<()> {
    let (key, range_end) = quorate_client::Keys::prefix(prefix).bounds("");
    let count = RangeRequest { key, range_end, count_only: true, ..RangeRequest::default() };
    check_count("keys", client.range(count).await?.count, expected)
}
