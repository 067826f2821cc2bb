//! The instances of a service: their registration, their list, and the choice of one for a request.

use super::PAUSE;
use crate::{
    Client, Error, KeyValue, Keys, Mirror, Presence, Result, Warning, keys::text, session::DEFAULT_TTL,
};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    convert::Infallible,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use tokio_util::task::AbortOnDropHandle;

/// After an outage, living instances get this time to register again before they count as gone. It covers a request
/// that was sent during the outage and gets no answer.
const GRACE: Duration = Duration::from_secs(8);
/// An instance is withdrawn after this number of failed checks in a row.
const FAILED_CHECKS_MAX: u32 = 2;

/// An address of a service.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Instance {
    address: String,
    weight: u32,
}

impl Instance {
    /// The highest weight that nginx and HAProxy both accept.
    pub const WEIGHT_MAX: u32 = 256;

    /// An instance with the weight 1. Only the characters of hosts and ports are allowed, because the address may
    /// become part of the configuration of a load balancer.
    pub fn new(address: &str) -> Result<Self> {
        let is_plain = |character: char| character.is_alphanumeric() || ".:-_[]%/".contains(character);
        if address.is_empty() || !address.chars().all(is_plain) {
            return Err(Error::Invalid("expected a host with a port, such as 10.0.0.1:80".into()));
        }
        Ok(Self { address: address.into(), weight: 1 })
    }

    /// Sets the share of the load relative to the other instances, up to [`Self::WEIGHT_MAX`]. 0 is no load.
    #[must_use]
    pub fn with_weight(self, weight: u32) -> Self {
        Self { weight: weight.min(Self::WEIGHT_MAX), ..self }
    }

    /// The host and the port.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// See [`Self::with_weight`].
    pub fn weight(&self) -> u32 {
        self.weight
    }

    fn parse(value: &[u8]) -> Result<Self, String> {
        let Self { address, weight } = serde_json::from_slice(value).map_err(|error| error.to_string())?;
        Ok(Self::new(&address).map_err(|error| error.to_string())?.with_weight(weight))
    }

    fn json(&self) -> String {
        serde_json::to_string(self).expect("a text and a number are JSON")
    }
}

/// The registry of one service.
#[derive(Clone, Debug)]
pub struct Service {
    client: Client,
    folder: String,
    ttl: Duration,
}

impl Client {
    /// The service with this name, which must not be empty or have a slash.
    pub fn service(&self, name: &str) -> Result<Service> {
        if name.is_empty() || name.contains('/') {
            return Err(Error::Invalid("the name of a service must not be empty or contain a slash".into()));
        }
        Ok(Service { client: self.clone(), folder: format!("services/{name}/"), ttl: DEFAULT_TTL })
    }
}

impl Service {
    /// The time after which an instance is removed if it dies or cannot reach the cluster. The default is 10 s.
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { ttl, ..self }
    }

    /// Lists the instance as long as the result lives.
    pub fn register(&self, instance: &Instance) -> Presence {
        self.client.announce(&self.key(instance), instance.json(), self.ttl)
    }

    /// Lists the instance while this future runs and `check` succeeds. It is called every `interval`, and may take that
    /// long. One success lists the instance, and two failures in a row remove it.
    pub async fn register_checked<F: Future<Output = bool>>(
        &self,
        instance: &Instance,
        interval: Duration,
        mut check: impl FnMut() -> F,
    ) -> Infallible {
        let presence = self.client.presence(&self.key(instance), None, self.ttl);
        let mut failures = 0_u32;
        loop {
            let next = Instant::now() + interval;
            let is_healthy = timeout(interval, check()).await.unwrap_or(false);
            failures = if is_healthy { 0 } else { failures.saturating_add(1) };
            match failures {
                0 => presence.set(instance.json()),
                FAILED_CHECKS_MAX.. => presence.withdraw(),
                _ => {}
            }
            sleep_until(next).await;
        }
    }

    /// The instances that are registered now, ordered by address.
    pub async fn list(&self) -> Result<Vec<Instance>> {
        Ok(self.watch().await?.listed)
    }

    /// Reads the instances, and follows their changes.
    pub async fn watch(&self) -> Result<Instances> {
        let mirror = self.client.mirror(Keys::prefix(&self.folder)).await?;
        let mut instances =
            Instances { client: self.client.clone(), mirror, listed: Vec::new(), emptied: None };
        instances.mirror.iter().for_each(|kv| instances.check(kv));
        instances.listed = instances.registered().into_values().collect();
        Ok(instances)
    }

    /// Reads the instances, and follows their changes in the background.
    pub async fn balancer(&self) -> Result<Balancer> {
        let mut instances = self.watch().await?;
        let without_credit = |instances: &[Instance]| instances.iter().map(|one| (one.clone(), 0)).collect();
        let credits = Arc::new(Mutex::new(without_credit(instances.current())));
        let shared = Arc::clone(&credits);
        let follower = tokio::spawn(async move {
            loop {
                if let Err(error) = instances.changed().await {
                    instances.client.warn(&Warning::StaleInstances(error));
                    sleep(PAUSE).await;
                } else {
                    *shared.lock().unwrap_or_else(PoisonError::into_inner) =
                        without_credit(instances.current());
                }
            }
        });
        Ok(Balancer { credits, _follower: Arc::new(AbortOnDropHandle::new(follower)) })
    }

    fn key(&self, instance: &Instance) -> String {
        format!("{}{}", self.folder, instance.address)
    }
}

/// The list of the instances of a [`Service`].
///
/// An outage can end the leases of living instances. So no instance leaves the list for 8 s after this client has
/// lost and regained its connection, and the list becomes empty only after no instance was registered for 8 s.
#[derive(Debug)]
pub struct Instances {
    client: Client,
    mirror: Mirror,
    listed: Vec<Instance>,
    /// The time since which no instance is registered.
    emptied: Option<Instant>,
}

impl Instances {
    /// The list as of the last call of [`Self::changed`], ordered by address.
    pub fn current(&self) -> &[Instance] {
        &self.listed
    }

    /// Waits until the list changes, also while no member answers.
    pub async fn changed(&mut self) -> Result<&[Instance]> {
        loop {
            let (now, mut next) = (Instant::now(), self.registered());
            self.emptied = next.is_empty().then(|| self.emptied.unwrap_or(now));
            let grace_end = self.emptied.max(self.mirror.watch.resumed()).map(|begin| begin + GRACE);
            let grace_end = grace_end.filter(|end| *end > now);
            // Without a connection, this client cannot see the instances return.
            if grace_end.is_some() || self.mirror.watch.is_broken() {
                for old in &self.listed {
                    next.entry(old.address.clone()).or_insert_with(|| old.clone());
                }
            }
            if next.values().ne(&self.listed) {
                self.listed = next.into_values().collect();
                return Ok(&self.listed);
            }
            // A resumed watch begins a new grace without a change, so the wait for it has an end, too.
            let is_waiting = grace_end.is_some() || self.registered().len() != self.listed.len();
            let changed = match is_waiting {
                true => timeout_at(grace_end.unwrap_or(now + GRACE), self.mirror.changed()).await.ok(),
                false => Some(self.mirror.changed().await),
            };
            match changed {
                Some(Err(error @ Error::Unavailable(_))) => self.client.warn(&Warning::StaleInstances(error)),
                Some(changes) => changes?
                    .iter()
                    .filter_map(|change| self.mirror.get(change.key()))
                    .for_each(|kv| self.check(kv)),
                None => {}
            }
        }
    }

    /// An invalid key of another client does not hide the valid ones.
    fn registered(&self) -> BTreeMap<String, Instance> {
        let valid = self.mirror.iter().filter_map(|kv| Instance::parse(&kv.value).ok());
        valid.map(|instance| (instance.address.clone(), instance)).collect()
    }

    fn check(&self, kv: &KeyValue) {
        if let Err(reason) = Instance::parse(&kv.value) {
            self.client.warn(&Warning::IgnoredKey { key: text(&kv.key), reason });
        }
    }
}

/// Spreads requests over the [`Instances`] of a service, in proportion to their weights. Clones share their turns.
#[derive(Clone, Debug)]
pub struct Balancer {
    /// Each turn adds its weight to the credit of every instance. The richest is chosen, and pays for all.
    credits: Arc<Mutex<Vec<(Instance, i64)>>>,
    _follower: Arc<AbortOnDropHandle<()>>,
}

impl Balancer {
    /// The instance for the next request, or `None` if none has a weight. This never waits.
    pub fn pick(&self) -> Option<Instance> {
        let mut credits = self.credits.lock().unwrap_or_else(PoisonError::into_inner);
        let total: i64 = credits.iter().map(|(instance, _)| i64::from(instance.weight)).sum();
        credits.iter_mut().for_each(|(instance, credit)| *credit += i64::from(instance.weight));
        let serving = credits.iter_mut().filter(|(instance, _)| instance.weight > 0);
        let (instance, credit) = serving.min_by_key(|(_, credit)| -*credit)?;
        *credit -= total;
        Some(instance.clone())
    }
}
