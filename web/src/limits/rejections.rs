//! Counts requests that are rejected or delayed, and connections that are closed, because of a limit, by its name.

use crate::{api_error::ApiError, limits::client::ClientId};
use prometheus_client::{
    metrics::{counter::Counter, family::Family},
    registry::Registry,
};
use quorate_core::command::{RequestError, limit::Limit};
use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
    time::SystemTime,
};

/// Pairs of a client and a limit that are counted. A new pair replaces the one with the oldest rejection.
pub(crate) const REJECTED_CLIENTS_MAX: usize = 256;

type ByLimit = Family<[(&'static str, &'static str); 1], Counter>;

#[derive(Debug, Default)]
pub(crate) struct Rejections {
    rejected: ByLimit,
    delayed: ByLimit,
    by_client: Mutex<BTreeMap<(ClientId, Limit), Rejected>>,
}

/// The rejections of one client by one limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Rejected {
    pub count: u64,
    pub last: SystemTime,
}

fn counter(counters: &ByLimit, limit: Limit) -> Counter {
    counters.get_or_create(&[("limit", limit.name())]).clone()
}

impl Rejections {
    pub fn register(&self, registry: &mut Registry) {
        for (name, help, counters) in [
            ("refused", "Requests rejected and connections closed because of a limit", &self.rejected),
            ("delayed", "Times that a request had to wait because of a limit", &self.delayed),
        ] {
            Limit::ALL.iter().for_each(|limit| drop(counter(counters, *limit)));
            registry.register(format!("quorate_requests_{name}"), help, counters.clone());
        }
    }

    /// `client`: `None` if the connection was rejected before it had one.
    pub fn add(&self, limit: Limit, client: Option<ClientId>) {
        counter(&self.rejected, limit).inc();
        let Some(client) = client else { return };
        let mut by_client = self.by_client.lock().unwrap_or_else(PoisonError::into_inner);
        let last = SystemTime::now();
        let count = by_client.remove(&(client, limit)).map_or(0, |before| before.count) + 1;
        if by_client.len() == REJECTED_CLIENTS_MAX
            && let Some((&oldest, _)) = by_client.iter().min_by_key(|(_, rejected)| rejected.last)
        {
            by_client.remove(&oldest);
        }
        by_client.insert((client, limit), Rejected { count, last });
    }

    pub fn add_delay(&self, limit: Limit) {
        counter(&self.delayed, limit).inc();
    }

    pub fn delays(&self, limit: Limit) -> u64 {
        counter(&self.delayed, limit).get()
    }

    pub fn by_limit(&self) -> impl Iterator<Item = (Limit, u64)> {
        Limit::ALL.iter().map(|limit| (*limit, counter(&self.rejected, *limit).get()))
    }

    pub fn by_client(&self) -> BTreeMap<(ClientId, Limit), Rejected> {
        self.by_client.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Counts an error that a client receives, if a limit has caused it.
    pub fn add_error(&self, error: &ApiError, client: Option<ClientId>) {
        if let Some(limit) = limit_of(error) {
            self.add(limit, client);
        }
    }
}

/// The limit that has caused an error.
fn limit_of(error: &ApiError) -> Option<Limit> {
    Some(match error {
        ApiError::Request(error) | ApiError::Relayed(error) => match error {
            RequestError::TooManyRequests(limit) => *limit,
            RequestError::TooLarge(_) => Limit::FieldBytes,
            RequestError::TooManyOps => Limit::TxnOps,
            RequestError::TooManyKeys => Limit::CommandKeys,
            RequestError::LeaseTtlTooLarge => Limit::LeaseTtl,
            RequestError::RequestTooLarge => Limit::RequestBytes,
            RequestError::TooManyLearners => Limit::Learners,
            RequestError::NoSpace => Limit::Quota,
            RequestError::QuotaExceeded(_) => Limit::PrefixQuota,
            _ => return None,
        },
        ApiError::ReceivedTooLarge { .. } | ApiError::DecompressedTooLarge { .. } => Limit::RequestBytes,
        ApiError::ResponseTooLarge { .. } => Limit::OneResponse,
        ApiError::BodyStalled(_) => Limit::ReceiveTimeout,
        ApiError::MetadataTooLarge(_) => Limit::MetadataBytes,
        ApiError::PasswordTooLong => Limit::PasswordBytes,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejections_are_counted_by_limit() {
        let rejections = Rejections::default();
        let error = ApiError::from(RequestError::TooManyRequests(Limit::Snapshots));
        rejections.add_error(&error, None);
        rejections.add_error(&RequestError::NoLeader.into(), None);
        let counted: Vec<_> = rejections.by_limit().filter(|(_, count)| *count > 0).collect();
        assert_eq!(counted, [(Limit::Snapshots, 1)]);
    }

    #[test]
    fn only_the_latest_clients_are_counted() {
        let rejections = Rejections::default();
        let user = |id| ClientId::User(quorate_core::kv::auth::UserId(id));
        (0..1_000).chain([999]).for_each(|id| rejections.add(Limit::TxnOps, Some(user(id))));
        let by_client = rejections.by_client();
        assert_eq!(
            (by_client.len(), by_client[&(user(999), Limit::TxnOps)].count),
            (REJECTED_CLIENTS_MAX, 2)
        );
    }
}
