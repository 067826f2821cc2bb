//! The recent load of this member, by key prefix and by client.
//!
//! Each thread counts in a shard of its own, so workers do not wait for each other. A shard has a
//! [`Sketch`] of prefixes and one of clients for each of the last periods. Readers add up the shards.

pub(crate) mod keys;
pub(crate) mod prefix;
pub(crate) mod ranking;
pub(crate) mod sketch;
pub(crate) mod stored;

use crate::{
    observe::{metrics::per_thread::PerThread, observations::json::now_ms},
    runtime,
};
use keys::{Keys, Outcome};
use prefix::Prefix;
use quorate_core::kv::auth::{Auth, Caller, UserId};
use ranking::{Measure, Ranking, Row, busiest};
use serde::{Deserialize, Serialize};
use sketch::{Counts, Sketch};
use std::{
    collections::HashMap,
    hash::{BuildHasher as _, Hash, RandomState},
    net::{IpAddr, SocketAddr},
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

const PERIOD_S: u64 = 10;
/// The newest period is incomplete, so the load is that of the last 30 to 40 s.
const PERIODS: usize = 4;

#[derive(Debug)]
pub(crate) struct Load {
    started: Instant,
    /// The age of the first period at the start. Periods follow the wall clock, so that all members count over
    /// the same span.
    phase: Duration,
    /// Random, so that a client cannot choose prefixes that displace a certain other one.
    seed: u64,
    shards: PerThread<Mutex<Box<Counted>>>,
}

#[derive(Debug, Default)]
struct Counted {
    periods: [Period; PERIODS],
    /// The written bytes since the start. A full store takes no writes, so the periods soon forget its largest writer.
    writers: Sketch<(Prefix, Sender)>,
}

/// The bytes that a client has written to a prefix through one member, since that has started.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Writer {
    pub prefix: String,
    pub client: String,
    pub bytes: u64,
}

#[derive(Debug, Default)]
struct Period {
    number: u64,
    total: Counts,
    prefixes: Sketch<Prefix>,
    clients: Sketch<Sender>,
}

/// A user at an address. Many programs share one user, so the user alone would not identify a program.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Sender {
    user: Option<UserId>,
    /// `None` for a Unix socket.
    address: Option<IpAddr>,
}

impl Default for Load {
    fn default() -> Self {
        let shards = PerThread::default();
        let phase = Duration::from_millis(now_ms() % (PERIOD_S * 1_000));
        Self { started: runtime::now(), phase, seed: RandomState::new().hash_one(0_u8), shards }
    }
}

impl Load {
    pub fn add(&self, sender: Sender, keys: &Keys, outcome: Outcome<'_>) {
        self.count(self.now(), sender, keys, outcome);
    }

    /// The time since the first period has begun.
    fn now(&self) -> Duration {
        runtime::now().duration_since(self.started) + self.phase
    }

    /// Not inlined, so that a profile shows its cost.
    #[inline(never)]
    fn count(&self, now: Duration, sender: Sender, keys: &Keys, outcome: Outcome<'_>) {
        let mut shard = self.shards.own().lock().unwrap_or_else(PoisonError::into_inner);
        let number = now.as_secs() / PERIOD_S;
        let Counted { periods, writers } = &mut **shard;
        let period = &mut periods[number as usize % PERIODS];
        if period.number < number {
            period.number = number;
            period.total = Counts::default();
            period.prefixes.clear();
            period.clients.clear();
        }
        let mut whole = Counts::default();
        keys.visit(outcome, &mut |_, counts| whole += counts);
        whole.requests = u64::from(!matches!(outcome, Outcome::Events(_)));
        period.total += whole;
        let request = period.total.requests;
        let writes = whole.written_bytes > 0;
        let of_sender = sender.digest(self.seed);
        period.clients.add(&sender, of_sender, request, writes, whole);
        keys.visit(outcome, &mut |prefix, counts| {
            let digest = prefix.digest(self.seed);
            period.prefixes.add(prefix, digest, request, writes, counts);
            if counts.written_bytes > 0 && !prefix.is_v2 {
                let counts = Counts { written_bytes: counts.written_bytes, ..Counts::default() };
                writers.add(&(*prefix, sender), digest ^ of_sender, 0, true, counts);
            }
        });
    }

    /// The pairs of a prefix and a client with the most written bytes.
    pub fn writers(&self, auth: &Auth) -> Vec<Writer> {
        let mut found = Vec::new();
        for shard in self.shards.all() {
            found.extend(shard.lock().unwrap_or_else(PoisonError::into_inner).writers.entries());
        }
        found.sort_by_key(|(_, counts)| std::cmp::Reverse(counts.written_bytes));
        let writer = |((prefix, sender), counts): ((Prefix, Sender), Counts)| Writer {
            prefix: prefix.text(),
            client: sender.name(auth),
            bytes: counts.written_bytes,
        };
        found.into_iter().take(ranking::RANKED_MAX).map(writer).collect()
    }

    pub fn ranking(&self, by: Measure, auth: &Auth) -> Ranking {
        self.ranking_at(self.now(), by, auth)
    }

    fn ranking_at(&self, now: Duration, by: Measure, auth: &Auth) -> Ranking {
        let (_, prefixes) = self.rows(now, by, |period| &period.prefixes, |of| (of.text(), of.is_v2));
        let (total, clients) = self.clients(now, by, auth);
        Ranking { total, prefixes, clients }
    }

    /// The name of the client, and its rate.
    pub fn busiest_client(&self, by: Measure, auth: &Auth) -> Option<(String, f64)> {
        let (_, clients) = self.clients(self.now(), by, auth);
        clients.first().map(|row| (row.name.clone(), row.rate(by)))
    }

    fn clients(&self, now: Duration, by: Measure, auth: &Auth) -> (Row, Vec<Row>) {
        self.rows(now, by, |period| &period.clients, |sender| (sender.name(auth), false))
    }

    /// The total, and the busiest labels of one kind of sketch. `name` also returns [`Row::is_v2`].
    fn rows<L: Copy + Eq + Hash>(
        &self,
        now: Duration,
        by: Measure,
        sketch: impl Fn(&Period) -> &Sketch<L>,
        name: impl Fn(&L) -> (String, bool),
    ) -> (Row, Vec<Row>) {
        let mut total = Counts::default();
        let mut sums = HashMap::<L, Counts>::new();
        for shard in self.shards.all() {
            // A worker may wait for this lock, so the entries are only copied under it.
            let mut entries = Vec::new();
            let counted = shard.lock().unwrap_or_else(PoisonError::into_inner);
            for period in &counted.periods {
                if period.number + PERIODS as u64 > now.as_secs() / PERIOD_S {
                    total += period.total;
                    entries.extend(sketch(period).entries());
                }
            }
            drop(counted);
            for (label, counts) in entries {
                *sums.entry(label).or_default() += counts;
            }
        }
        // Also the time without requests counts, or the same load would rank higher at an idle member.
        let newest = now - Duration::from_secs(now.as_secs() / PERIOD_S * PERIOD_S);
        let span = Duration::from_secs(PERIOD_S * (PERIODS as u64 - 1)) + newest;
        let rows = sums.into_iter().map(|(label, counts)| {
            let (name, is_v2) = name(&label);
            Row { name, is_v2, ..Row::new(counts, span) }
        });
        (Row::new(total, span), busiest(rows.collect(), by))
    }
}

impl Sender {
    pub fn new(caller: Caller, address: Option<SocketAddr>) -> Self {
        let user = match caller {
            Caller::User(id) | Caller::OldToken(id) => Some(id),
            Caller::Anonymous | Caller::InvalidToken => None,
        };
        Self { user, address: address.map(|address| address.ip().to_canonical()) }
    }

    fn digest(self, seed: u64) -> u64 {
        let address = match self.address {
            Some(IpAddr::V4(address)) => address.to_ipv6_mapped().octets(),
            Some(IpAddr::V6(address)) => address.octets(),
            None => [0; 16],
        };
        xxh3_64_with_seed(&address, seed) ^ self.user.map_or(0, |user| user.0)
    }

    fn name(self, auth: &Auth) -> String {
        let address = self.address.map_or_else(|| "unix".to_owned(), |address| address.to_string());
        match self.user.and_then(|id| auth.name_of(id)) {
            Some(name) => format!("user {} at {address}", Prefix::cut(name.as_bytes()).text()),
            None => address,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(load: &Load, at_ms: u64, key: &str, written_bytes: usize) {
        let keys = Keys::One(Prefix::of(key.as_bytes()), written_bytes);
        load.count(Duration::from_millis(at_ms), Sender::default(), &keys, Outcome::Read(0));
    }

    #[test]
    fn the_load_of_all_threads_is_added_up_and_expires() {
        let load = Load::default();
        let steady = || (0..1_050).for_each(|tick| count(&load, tick * 100, "/a/b", 7));
        steady();
        std::thread::scope(|scope| drop(scope.spawn(|| count(&load, 104_000, "/c/d", 7))));
        let at = |s| load.ranking_at(Duration::from_secs(s), Measure::Requests, &Auth::default());
        let Ranking { total, prefixes, clients } = at(105);
        assert_eq!((prefixes[0].requests_per_s, prefixes[0].written_bytes_per_s), (10.0, 70.0));
        assert_eq!((total.requests, clients[0].requests, prefixes.len()), (351, 351, 2));
        assert!(at(140).prefixes.is_empty());
    }

    #[test]
    fn a_burst_has_the_same_rate_at_a_busy_and_at_an_idle_member() {
        let [busy, idle] = [Load::default(), Load::default()];
        (0..105).for_each(|second| count(&busy, second * 1_000, "/steady/a", 0));
        (0..250).for_each(|tick| count(&busy, 100_000 + tick * 20, "/large/a", 0));
        (0..100).for_each(|tick| count(&idle, 100_000 + tick * 50, "/small/a", 0));
        let at = |load: &Load| load.ranking_at(Duration::from_secs(105), Measure::Requests, &Auth::default());
        let Ranking { prefixes, .. } = Ranking::sum(&[&at(&busy), &at(&idle)], Measure::Requests);
        let rates = Vec::from_iter(prefixes.iter().map(|row| (row.name.as_str(), row.requests_per_s)));
        assert_eq!(rates, [("/large/", 250.0 / 35.0), ("/small/", 100.0 / 35.0), ("/steady/", 1.0)]);
    }

    #[test]
    fn many_rare_prefixes_hide_no_busy_one_and_no_writer() {
        let load = Load::default();
        count(&load, 0, "/writer/a", 1);
        for number in 0..10_000 {
            count(&load, 0, &format!("/a{}/b{}/c", number / 100, number % 100), 0);
            if number >= 5_000 {
                count(&load, 0, "/busy/a", 0);
            }
        }
        let by = |by| load.ranking_at(Duration::ZERO, by, &Auth::default()).prefixes;
        let asked = by(Measure::Requests);
        let written = by(Measure::Written);
        assert_eq!((asked[0].name.as_str(), asked.len()), ("/busy/", ranking::RANKED_MAX));
        assert!((4_900..=5_000).contains(&asked[0].requests), "{:?}", asked[0]);
        assert_eq!((written[0].name.as_str(), written.len()), ("/writer/", 1));
    }
}
