//! Limits how much of the process's budgets one client may use. All connections of a client count together,
//! so a client cannot get a larger share by opening more connections.

use crate::{limits::budget::ByteBudget, options::Options};
use quorate_core::{auth::UserId, consensus::Limits};
use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{
        Arc, Mutex, PoisonError, Weak,
        atomic::{AtomicUsize, Ordering},
    },
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A single client can never use the last 1/N of a budget, where N is this number. This reserve is as large
/// as the share of one connection.
pub(crate) const CLIENT_RESERVE: usize = 4;
/// Passwords that may wait to be hashed in the whole process; logins above this number are rejected.
pub(crate) const PASSWORDS_WAITING_MAX: usize = 4_096;

/// A user or, before a login, an address.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum ClientId {
    User(UserId),
    /// `None` stands for all Unix sockets.
    Address(Option<IpAddr>),
}

/// The shares of one client, used by all its connections and requests.
#[derive(Debug)]
pub(crate) struct Client {
    pub id: ClientId,
    /// Open connections that count for this client.
    pub connections: AtomicUsize,
    pub received: ByteBudget,
    pub responses: ByteBudget,
    proposals: ByteBudget,
    /// The least that a proposal counts for, which bounds the number of small ones.
    proposal_bytes_min: usize,
    /// One permit for each RPC that the client may still open.
    pub streams: Arc<Semaphore>,
    /// One permit for each password that may still wait to be hashed.
    pub passwords: Arc<Semaphore>,
    /// Held while a password of this client is in the queue of the process, so that the client has at most
    /// one password there.
    pub password_turn: Arc<Semaphore>,
}

/// The RPCs that one client may have open.
const fn streams_share(options: &Options) -> usize {
    options.streams - options.streams / CLIENT_RESERVE
}

impl Client {
    fn new(id: ClientId, options: &Options) -> Self {
        let share = |bytes: usize| ByteBudget::new(bytes - bytes / CLIENT_RESERVE);
        Self {
            id,
            connections: AtomicUsize::new(0),
            received: share(options.received_bytes),
            responses: share(options.response_bytes),
            proposals: share(options.proposal_bytes),
            proposal_bytes_min: options.proposal_bytes / Limits::default().pending_proposals,
            streams: Arc::new(Semaphore::new(streams_share(options))),
            passwords: Arc::new(Semaphore::new(
                PASSWORDS_WAITING_MAX - PASSWORDS_WAITING_MAX / CLIENT_RESERVE,
            )),
            password_turn: Arc::new(Semaphore::new(1)),
        }
    }

    /// Reserves memory for a proposal until its reply; `None` if the client has too many pending.
    pub fn propose(&self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.proposals.try_take(bytes.max(self.proposal_bytes_min) as u64)
    }
}

/// A client with at least one connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectedClient {
    pub id: ClientId,
    pub connections: usize,
    /// Open gRPC calls, such as watches.
    pub rpcs: usize,
}

/// Clients that are connected or have pending requests.
#[derive(Debug, Default)]
pub(crate) struct Clients(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    clients: HashMap<ClientId, Weak<Client>>,
    /// Entries of disconnected clients are removed when the map reaches this size.
    tidied_at: usize,
}

impl Clients {
    pub fn get(&self, id: ClientId, options: &Options) -> Arc<Client> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(client) = known.clients.get(&id).and_then(Weak::upgrade) {
            return client;
        }
        if known.clients.len() >= known.tidied_at {
            known.clients.retain(|_, client| client.strong_count() > 0);
            known.tidied_at = 2 * known.clients.len() + 1;
        }
        let client = Arc::new(Client::new(id, options));
        known.clients.insert(id, Arc::downgrade(&client));
        client
    }

    pub fn connected(&self, options: &Options) -> Vec<ConnectedClient> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let clients = known.clients.values().filter_map(Weak::upgrade).map(|client| ConnectedClient {
            id: client.id,
            connections: client.connections.load(Ordering::Relaxed),
            rpcs: streams_share(options) - client.streams.available_permits(),
        });
        clients.filter(|client| client.connections > 0).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disconnected_clients_are_removed_and_connected_ones_reused() {
        let (clients, options) = (Clients::default(), Options::default());
        let one = clients.get(ClientId::Address(None), &options);
        for user in 0..1_000 {
            drop(clients.get(ClientId::User(UserId(user)), &options));
        }
        assert!(clients.0.lock().unwrap().clients.len() <= 3);
        assert!(Arc::ptr_eq(&one, &clients.get(ClientId::Address(None), &options)));
    }

    #[test]
    fn a_client_has_a_bounded_number_of_small_pending_proposals() {
        let client = Client::new(ClientId::Address(None), &Options::default());
        let held: Vec<_> = std::iter::from_fn(|| client.propose(1)).collect();
        assert_eq!(held.len(), Limits::default().pending_proposals * (CLIENT_RESERVE - 1) / CLIENT_RESERVE);
    }
}
