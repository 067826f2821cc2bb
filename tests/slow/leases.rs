//! Lease expiry in real time: leases are renewed and abandoned while leaders are killed, and very many leases
//! expire at once.

use harness::{
    load::{Until, Writer},
    prelude::*,
    random::Random,
};
use quorate_checker::lease::LeaseOracle;
use quorate_web::proto::mvccpb::event::EventType;
use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, MutexGuard},
};
use tokio::time::sleep;

const MEMBERS: usize = 3;
/// Number of clients; each grants one lease after another.
const HOLDERS: usize = 48;
/// Assumed clock drift between members in parts per million. All members share one clock.
const DRIFT_PPM: u64 = 1_000;
/// Maximum delay of an expiry in nanoseconds, including the time until a watcher receives the event. The
/// short form allows three times as much, because it shares the machine with other tests.
const SLACK_NS: u64 = 2_000_000_000;
/// Number of leases that end before each kill of the leader.
const LEASES_BETWEEN: u64 = 24;
/// Time until a killed leader is restarted.
const DOWN: Duration = Duration::from_secs(2);
/// Pause before a member is asked again for its term or for a watch, and after a failed grant.
const POLL: Duration = Duration::from_millis(50);
/// Time limit of a request.
const RESPONSE_LIMIT: Duration = Duration::from_secs(5);
/// Maximum time between two acknowledged puts while many leases expire. The short form allows 3 s.
const GAP_LIMIT: Duration = Duration::from_millis(200);
/// Time limit from the first to the last expiry of many leases.
const GONE_LIMIT: Duration = Duration::from_secs(10);

#[tokio::test]
async fn leases_expire_neither_early_nor_late_while_leaders_are_killed() -> Result<()> {
    let mut cluster = Cluster::start(Server::tested(), MEMBERS, &[]).await?;
    let leases = Arc::new(Mutex::new(Leases::new()));
    let observer = || Observer {
        members: cluster.members.iter().map(|member| member.client.reconnected()).collect(),
        leases: Arc::clone(&leases),
    };
    let (for_terms, for_expiries, for_holders) = (observer(), observer(), observer());
    let _terms =
        Load::start(Pace::Clients(MEMBERS, POLL), async move |member, _| for_terms.ask_term(member).await);
    let expiries =
        Load::start(Pace::Clients(MEMBERS, POLL), async move |member, _| for_expiries.watch(member).await);
    let holders =
        Load::start(Pace::Clients(HOLDERS, POLL), async move |_, number| for_holders.hold(number).await);
    let state = || leases.lock().expect("no client panics");
    for _ in 0..sized(2, 10) {
        let goal = state().expired + LEASES_BETWEEN;
        eventually("leases expire", async || Ok(state().expired >= goal)).await?;
        let leader = cluster.kill_leader().await?;
        assert!(!state().alive.is_empty(), "no lease exists during the kill");
        sleep(DOWN).await;
        cluster.members[leader].start().await?;
    }
    holders.stop().await?.ensure_success()?;
    expiries.take().first_error.map_or(Ok(()), Err)?;
    let leases = state();
    println!("{} renewals, {} expiries", leases.renewed, leases.expired);
    assert!(leases.renewed > 0);
    Ok(())
}

/// The knowledge of all clients.
struct Leases {
    start: Instant,
    oracle: LeaseOracle,
    /// Leases whose expiry no watcher has seen yet.
    alive: BTreeSet<i64>,
    /// The newest term that has a leader.
    term: u64,
    /// The revision at which the watch of each member resumes.
    next_revisions: [i64; MEMBERS],
    renewed: u64,
    expired: u64,
}

impl Leases {
    fn new() -> Self {
        let mut oracle = LeaseOracle::new(DRIFT_PPM, SLACK_NS * sized(3, 1));
        oracle.healed(0);
        let (start, alive, next_revisions) = (Instant::now(), BTreeSet::new(), [1; MEMBERS]);
        Self { start, oracle, alive, term: 0, next_revisions, renewed: 0, expired: 0 }
    }

    fn now(&self) -> u64 {
        u64::try_from(self.start.elapsed().as_nanos()).unwrap_or(u64::MAX)
    }
}

/// Clients that report to the oracle. Their errors are violations: requests may fail at any time.
struct Observer {
    members: Vec<Client>,
    leases: Arc<Mutex<Leases>>,
}

impl Observer {
    /// The shared state, and the time at which it was locked.
    fn lock(&self) -> (MutexGuard<'_, Leases>, u64) {
        let leases = self.leases.lock().expect("no client panics");
        let now = leases.now();
        (leases, now)
    }

    /// Grants a lease with a key, renews it a few times, and waits for its expiry.
    async fn hold(&self, number: usize) -> Result<()> {
        let (lease, mut random) = (number as i64 + 1, Random::new(harness::seed(), number as u64));
        let (ttl_s, mut renewals) = (2 + random.below(4), random.below(sized(3, 6)));
        let any = |random: &mut Random| {
            self.members[random.below(MEMBERS as u64) as usize].with_limit(RESPONSE_LIMIT)
        };
        let (client, called) = (any(&mut random), self.lock().1);
        if client.grant(lease, ttl_s.cast_signed()).await.is_err() {
            return Ok(());
        }
        {
            let (mut leases, now) = self.lock();
            leases.oracle.granted(lease, ttl_s.cast_signed(), called, now);
            leases.alive.insert(lease);
        }
        let put = PutRequest { lease, ..message::put(&lease.to_string(), "") };
        let mut is_attached = client.put(put.clone()).await.is_ok();
        while renewals > 0 {
            sleep(Duration::from_millis(ttl_s * (150 + random.below(350)))).await;
            let client = any(&mut random);
            is_attached = is_attached || client.put(put.clone()).await.is_ok();
            match self.keep_alive(&client, lease).await? {
                Some(0) => break,
                Some(_) => renewals -= 1,
                None => {}
            }
        }
        if !is_attached {
            // The lease may have no key, so its expiry may be invisible.
            let (mut leases, now) = self.lock();
            leases.oracle.revoked(lease, now);
            leases.alive.remove(&lease);
        }
        eventually(&format!("lease {lease} expires"), async || Ok(!self.lock().0.alive.contains(&lease)))
            .await
    }

    /// Sends one keep-alive. Returns the new TTL, 0 if the lease does not exist, or `None` if that is unknown.
    async fn keep_alive(&self, client: &Client, lease: i64) -> Result<Option<i64>> {
        let called = self.lock().1;
        self.lock().0.oracle.keepalive_received(lease, called);
        let response = tokio::time::timeout(RESPONSE_LIMIT, client.keep_alive(lease)).await;
        let ttl_s = response.ok().and_then(Result::ok).map(|response| response.ttl.max(0));
        // A member may know of an expiry before any watcher does, so the oracle judges only renewals.
        let renewal = ttl_s.filter(|ttl_s| *ttl_s > 0).map(Some);
        let (mut leases, now) = self.lock();
        leases.renewed += u64::from(renewal.is_some());
        leases.oracle.keepalive_answered(lease, called, now, renewal).map_err(anyhow::Error::msg)?;
        Ok(ttl_s)
    }

    /// Watches all keys until the stream breaks. The first watcher that sees a deletion reports it.
    async fn watch(&self, member: usize) -> Result<()> {
        let request = message::watch_all(self.lock().0.next_revisions[member]);
        let Ok((mut watcher, _)) = self.members[member].watch(request).await else { return Ok(()) };
        while let Ok(response) = watcher.next().await {
            let (mut leases, now) = self.lock();
            for event in response.events {
                let (is_delete, kv) = (event.r#type() == EventType::Delete, event.kv.context("no key")?);
                leases.next_revisions[member] = kv.mod_revision + 1;
                let lease = str::from_utf8(&kv.key)?.parse()?;
                if is_delete && leases.alive.remove(&lease) {
                    leases.expired += 1;
                    leases.oracle.expired(lease, now).map_err(anyhow::Error::msg)?;
                }
            }
        }
        Ok(())
    }

    /// A new leader may count the time of all leases again.
    async fn ask_term(&self, member: usize) -> Result<()> {
        let status = self.members[member].status().await?;
        let (mut leases, now) = self.lock();
        if status.leader != 0 && status.raft_term > leases.term {
            leases.term = status.raft_term;
            leases.oracle.promoted(now);
        }
        Ok(())
    }
}

#[tokio::test]
async fn puts_are_served_while_many_leases_expire_together() -> Result<()> {
    let (leases, ttl_s) = sized((5_000, 30), (100_000, 60));
    let cluster = Cluster::start(Server::tested(), MEMBERS, &[]).await?;
    load::run(256, Until::Operations(leases), async |_, number| {
        Ok(cluster.grant(number as i64 + 1, ttl_s).await.map(drop)?)
    })
    .await?;
    let put = |number| PutRequest { lease: number as i64 + 1, ..message::put(&format!("t/{number:08}"), "") };
    load::fill(&cluster, leases, put).await?;
    // A new leader renews all leases at the same moment.
    cluster.move_leader(cluster.roles().await?.1).await?;
    let (mut watcher, _) = cluster.watch(message::watch("t/", "t0")).await?;
    let count = cluster.range(RangeRequest { count_only: true, ..message::range("t/", "t0") }).await?.count;
    assert_eq!(count as usize, leases, "some leases have expired before the others");

    let (writer, term) = (Writer::new(&cluster.addresses()), cluster.status().await?.raft_term);
    let puts = Load::start(Pace::Clients(MEMBERS, Duration::from_millis(5)), async move |member, _| {
        writer.put(&message::put("w", ""), member).await
    });
    let mut events = watcher.events(1).await?;
    let start = Instant::now();
    events.extend(watcher.events(leases - events.len()).await?);
    let end = Instant::now();
    let puts = puts.stop().await?;
    puts.ensure_success()?;

    // Each expiry has one revision, and the other revisions between them are puts.
    let revisions: BTreeSet<_> =
        events.iter().flat_map(|event| &event.kv).map(|kv| kv.mod_revision).collect();
    let span = revisions.last().zip(revisions.first()).map_or(0, |(last, first)| last - first + 1);
    let (between, gap) = (span as usize - revisions.len(), puts.longest_gap_between(start, end));
    println!("expired within {:?}, with {between} puts between them and a gap of {gap:?}", end - start);
    assert!(between > 0, "all puts had to wait for the last expiry");
    assert!(end - start <= GONE_LIMIT && gap <= GAP_LIMIT * sized(15, 1));
    assert_eq!(cluster.leases().lease_leases(LeaseLeasesRequest {}).await?.into_inner().leases, []);
    assert_eq!(cluster.status().await?.raft_term, term, "the leader has changed");
    Ok(())
}
