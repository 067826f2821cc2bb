//! The clients of a member. All connections of a client count together, so that more connections give it no
//! larger share.

use super::pool::{Account, POOLS, Pool};
use crate::options::STREAM_BYTES;
use quorate_core::kv::auth::UserId;
use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Arc, Mutex, PoisonError, Weak, atomic::Ordering},
};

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
    /// Each open connection that counts for this client has a clone.
    connections: Arc<()>,
    pub(super) accounts: [Account; POOLS],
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
    /// Counts a connection until the second part of the result is dropped.
    pub fn connect(&self, id: ClientId) -> (Arc<Client>, Arc<()>) {
        let client = self.get(id);
        (Arc::clone(&client), Arc::clone(&client.connections))
    }

    fn get(&self, id: ClientId) -> Arc<Client> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(client) = known.clients.get(&id).and_then(Weak::upgrade) {
            return client;
        }
        if known.clients.len() >= known.tidied_at {
            known.clients.retain(|_, client| client.strong_count() > 0);
            known.tidied_at = 2 * known.clients.len() + 1;
        }
        let client = Arc::new(Client { id, connections: Arc::default(), accounts: Default::default() });
        known.clients.insert(id, Arc::downgrade(&client));
        client
    }

    pub fn connected(&self) -> Vec<ConnectedClient> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let clients = known.clients.values().filter_map(Weak::upgrade).map(|client| ConnectedClient {
            id: client.id,
            connections: Arc::strong_count(&client.connections) - 1,
            rpcs: client.accounts[Pool::Calls as usize].held.load(Ordering::Relaxed) / STREAM_BYTES,
        });
        clients.filter(|client| client.connections > 0).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disconnected_clients_are_removed_and_connected_ones_reused() {
        let clients = Clients::default();
        let one = clients.get(ClientId::Address(None));
        for user in 0..1_000 {
            drop(clients.get(ClientId::User(UserId(user))));
        }
        assert!(clients.0.lock().unwrap().clients.len() <= 3);
        assert!(Arc::ptr_eq(&one, &clients.get(ClientId::Address(None))));
    }
}
