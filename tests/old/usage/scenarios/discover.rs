//! Service discovery: instances register, and watchers receive every registration and every loss.

use super::{
    BoxError, Figures, Fixture, LIMIT, Task,
    client::{Entry, Order},
    session::Session,
    spawn, until,
    watch::follow,
};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};
use tokio::time::{Instant, sleep};

const TTL: Duration = Duration::from_secs(5);
/// Time limit from the expiry of a registration until all watchers know.
const NOTICE_LIMIT: Duration = Duration::from_millis(1_500);

/// Removed instances and the time at which a watcher received the removal.
type Removals = Arc<Mutex<Vec<(String, Instant)>>>;

/// Registered instances and their watchers.
pub struct Registry {
    directory: &'static str,
    instances: BTreeMap<String, Session>,
    received: Vec<(Removals, Task)>,
}

impl Registry {
    /// Returns once every watcher knows all instances.
    pub async fn start(
        fixture: &Fixture,
        directory: &'static str,
        instances: usize,
        watchers: usize,
    ) -> Result<Self, BoxError> {
        let mut registry = Self { directory, instances: BTreeMap::new(), received: Vec::new() };
        let register =
            fixture.clients(instances)?.into_iter().enumerate().map(|(number, client)| async move {
                let key = format!("{directory}/{}/{number}", number % 4);
                let address = format!("10.0.{}.{}:80", number / 250, number % 250);
                let session = Session::create(&client, &key, &address, TTL).await?;
                Ok::<_, BoxError>((key, session.map_err(|_| "an instance exists before its registration")?))
            });
        for registered in futures::future::join_all(register).await {
            let (key, session) = registered?;
            registry.instances.insert(key, session);
        }
        let known = Arc::new(Mutex::new(0));
        for client in fixture.clients(watchers)? {
            let (removals, all, known) = (Removals::default(), instances, Arc::clone(&known));
            let received = Arc::clone(&removals);
            let watching = async move {
                let mut seen = 0;
                let report = |change: Result<&Entry, &str>| match change {
                    Ok(_) => {
                        seen += 1;
                        if seen == all {
                            *known.lock().expect("no thread panics with the lock") += 1;
                        }
                    }
                    Err(key) => received
                        .lock()
                        .expect("no thread panics with the lock")
                        .push((key.to_owned(), Instant::now())),
                };
                follow(&client, directory, report).await
            };
            registry.received.push((removals, spawn(watching)));
        }
        if until(|| *known.lock().expect("no thread panics with the lock") == watchers).await {
            Ok(registry)
        } else {
            Err(format!("{watchers} watchers did not discover {instances} instances within {LIMIT:?}").into())
        }
    }

    /// Kills some instances and waits until every watcher knows.
    pub async fn kill(&mut self, number: usize, figures: &mut Figures) {
        let step = self.instances.len() / number;
        let killed: Vec<_> = self.instances.keys().step_by(step).take(number).cloned().collect();
        killed.iter().for_each(|key| drop(self.instances.remove(key)));
        let killed_at = Instant::now();
        let all_received = || {
            self.received
                .iter()
                .all(|(removals, _)| removals.lock().expect("no thread panics with the lock").len() >= number)
        };
        until(all_received).await;
        let right = self.received.iter().filter(|(removals, _)| {
            let removals = removals.lock().expect("no thread panics with the lock");
            killed.iter().all(|key| removals.iter().filter(|(removed, _)| removed == key).count() == 1)
                && removals.len() == number
        });
        figures.exactly(
            "watchers that received exactly the killed instances",
            right.count(),
            self.received.len(),
        );
        let last = self
            .received
            .iter()
            .flat_map(|(removals, _)| {
                removals.lock().expect("no thread panics with the lock").last().map(|(_, at)| *at)
            })
            .max();
        figures.within(
            "time until all watchers knew all killed instances",
            last.unwrap_or(killed_at) - killed_at,
            TTL + NOTICE_LIMIT,
        );
    }

    fn removals(&self) -> usize {
        self.received
            .iter()
            .map(|(removals, _)| removals.lock().expect("no thread panics with the lock").len())
            .sum()
    }
}

pub async fn play(fixture: &mut Fixture, figures: &mut Figures) -> Result<(), BoxError> {
    let (instances, watchers, killed) = fixture.full_or_short((200, 20, 10), (40, 6, 4));
    let mut registry = Registry::start(fixture, "services", instances, watchers).await?;
    registry.kill(killed, figures).await;
    let before = registry.removals();
    fixture.kill_leader().await?;
    sleep(fixture.full_or_short(Duration::from_secs(60), TTL * 2)).await;
    figures.exactly(
        "live instances reported as lost while the leader was killed",
        registry.removals() - before,
        0,
    );
    fixture.restart_killed()?;
    let mut complete = 0;
    for member in 0..fixture.cluster.members.len() {
        let listed = fixture.client_of(member)?.list(registry.directory, Order::Name).await?;
        complete += usize::from(listed.entries.iter().map(|entry| &entry.key).eq(registry.instances.keys()));
    }
    figures.exactly("members that list exactly the live instances", complete, fixture.cluster.members.len());
    Ok(())
}
