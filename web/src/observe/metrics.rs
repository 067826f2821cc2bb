//! Counts and durations of the client API for `/metrics`.

pub(crate) mod counters;
pub(crate) mod durations;
pub(crate) mod per_thread;
pub(crate) mod request_kind;
pub(crate) mod rpcs;
pub(crate) mod slow_request;

use crate::options::Options;
use counters::Counters;
use durations::Durations;
use prometheus_client::registry::Registry;
use rpcs::RpcCounts;
use std::sync::Arc;

/// Metrics of the whole process.
#[derive(Debug)]
pub(crate) struct Metrics {
    pub counters: Counters,
    pub rpcs: Arc<RpcCounts>,
    pub durations: Arc<Durations>,
    pub registry: Registry,
}

impl Metrics {
    /// Adds the metrics of the client API to `registry`.
    pub fn register(mut registry: Registry, options: &Options) -> Self {
        let counters = Counters::register(&mut registry);
        let rpcs = Arc::new(RpcCounts::new(options.extensive_metrics));
        registry.register_collector(Box::new(Arc::clone(&rpcs)));
        let durations = Arc::new(Durations::new(options.slow_apply));
        registry.register_collector(Box::new(Arc::clone(&durations)));
        Self { counters, rpcs, durations, registry }
    }
}
