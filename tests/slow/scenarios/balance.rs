//! Load balancing: a balancer sends requests to the registered backends, using a table that it keeps current
//! with a watch.

use super::{
    Scene, beside,
    client::Client,
    session::Session,
    watch::{follow, toggled},
};
use harness::{prelude::*, wait::assert_within};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, MutexGuard},
};

const TTL: Duration = Duration::from_secs(3);
/// Time limit from the expiry of a registration until the balancer has removed the backend.
const NOTICE_LIMIT: Duration = Duration::from_millis(1_500);
const REQUESTS_PER_SECOND: u32 = 200;
const BACKENDS: [&str; 4] = ["backends/0", "backends/1", "backends/2", "backends/3"];
const ADDED: &str = "backends/4";

#[derive(Clone, Default)]
struct Balancer(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// Once filled, the table never becomes empty: outdated backends are better than none.
    table: BTreeSet<String>,
    /// Number of requests of each backend.
    served: BTreeMap<String, usize>,
    /// The backends that have registered.
    registered: BTreeSet<String>,
}

impl Balancer {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().expect("no thread panics with the lock")
    }

    async fn update(&self, client: Client) -> Result<()> {
        follow(&client, "backends", |key, is_there| {
            let table = &mut self.state().table;
            if is_there {
                table.insert(key.to_owned());
            } else if table.len() > 1 {
                table.remove(key);
            }
        })
        .await
    }

    /// Registers a backend, and registers it again whenever its session has expired.
    async fn serve(&self, client: Client, key: &str) -> Result<()> {
        loop {
            match Session::create(&client, key, TTL).await? {
                Ok(session) => {
                    self.state().registered.insert(key.to_owned());
                    session.lost().await;
                }
                // The key still belongs to the previous session.
                Err(index) => toggled(&client, key, true, index).await?,
            }
        }
    }

    /// Distributes requests over the backends in turn.
    fn route(&self) -> Load {
        let balancer = self.clone();
        Load::start(Pace::PerSecond(REQUESTS_PER_SECOND), async move |_, number| {
            let State { table, served, .. } = &mut *balancer.state();
            let chosen = table.iter().cycle().nth(number).context("the table is empty")?;
            *served.entry(chosen.clone()).or_default() += 1;
            Ok(())
        })
    }

    async fn wait_for_table(&self, backends: &[&str]) -> Result<()> {
        eventually(&format!("the table is {backends:?}"), async || Ok(self.state().table.iter().eq(backends)))
            .await
    }

    /// Adds a backend and waits for its first request.
    async fn add(&self, client: Client) -> Result<()> {
        let is_used = async || Ok(self.state().served.contains_key(ADDED));
        beside([self.serve(client, ADDED)], eventually("the new backend gets a request", is_used)).await
    }
}

/// The number of requests in this time.
fn requests(time: Duration) -> u64 {
    (time * REQUESTS_PER_SECOND).as_secs()
}

play!(requests_go_evenly_to_the_live_backends);
async fn requests_go_evenly_to_the_live_backends(scene: Scene) -> Result<()> {
    let balancer = Balancer::default();
    let mut backends: Vec<_> =
        scene.clients(4).into_iter().zip(BACKENDS).map(|(client, key)| balancer.serve(client, key)).collect();
    let killed = backends.pop();
    let steps = async {
        let load = beside(killed, async {
            balancer.wait_for_table(&BACKENDS).await?;
            let load = balancer.route();
            load.progress(requests(Duration::from_secs(sized(1, 20)))).await?;
            Ok(load)
        })
        .await?;
        let (killed_at, served) = (Instant::now(), balancer.state().served.clone());
        let mean = served.values().sum::<usize>() / BACKENDS.len();
        assert!(BACKENDS.iter().all(|key| served[*key].abs_diff(mean) <= mean / 10), "{served:?}");
        balancer.wait_for_table(&BACKENDS[..3]).await?;
        assert_within("a killed backend gets no more requests", killed_at.elapsed(), TTL + NOTICE_LIMIT);

        let added_at = Instant::now();
        balancer.add(scene.client()).await?;
        assert_within("a new backend gets a request", added_at.elapsed(), Duration::from_secs(1));
        load.stop().await.map(drop)
    };
    beside([balancer.update(scene.client())], beside(backends, steps)).await
}

play!(the_balancer_finds_all_backends_after_an_outage);
async fn the_balancer_finds_all_backends_after_an_outage(mut scene: Scene) -> Result<()> {
    let (balancer, outage) = (Balancer::default(), sized(TTL + NOTICE_LIMIT, Duration::from_secs(20)));
    let backends =
        scene.clients(4).into_iter().zip(BACKENDS).map(|(client, key)| balancer.serve(client, key));
    let updates = balancer.update(scene.client());
    let steps = async {
        balancer.wait_for_table(&BACKENDS).await?;
        let load = balancer.route();
        scene.cluster.kill_leader().await?;
        load.progress(requests(sized(TTL, TTL * 2))).await?;
        scene.cluster.kill_all()?;
        load.progress(requests(outage)).await?;

        // The table is not new unless the backends have registered again and the watch has continued.
        balancer.state().registered.clear();
        scene.cluster.start_all().await?;
        eventually("all backends register again", async || {
            Ok(balancer.state().registered.iter().eq(BACKENDS))
        })
        .await?;
        balancer.add(scene.client()).await?;
        balancer.wait_for_table(&BACKENDS).await?;
        load.stop().await.map(drop)
    };
    beside([updates], beside(backends, steps)).await
}
