//! The clients of a member. All connections of a client count together, so that more connections give it no
//! larger share.

use super::pool::{Account, POOLS};
use quorate_core::kv::auth::UserId;
use std::{
    collections::HashMap,
    net::IpAddr,
    sync::{Arc, Mutex, PoisonError, Weak},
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
    /// The call counter of each connection that counts for this client, by the counter's address.
    connections: Mutex<HashMap<usize, Weak<()>>>,
    pub(super) accounts: [Account; POOLS],
}

/// Counts a connection for a client until it is dropped.
#[derive(Debug)]
pub(crate) struct Attachment {
    pub client: Arc<Client>,
    key: usize,
}

impl Drop for Attachment {
    fn drop(&mut self) {
        self.client.connections.lock().unwrap_or_else(PoisonError::into_inner).remove(&self.key);
    }
}

/// A client with at least one connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ConnectedClient {
    pub id: ClientId,
    pub connections: usize,
    /// Open calls over gRPC and HTTP, such as watches.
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
    /// Counts a connection. The connection owns `calls`, and each of its open calls has a clone.
    pub fn connect(&self, id: ClientId, calls: &Arc<()>) -> Attachment {
        let client = self.get(id);
        let key = Arc::as_ptr(calls).addr();
        client.connections.lock().unwrap_or_else(PoisonError::into_inner).insert(key, Arc::downgrade(calls));
        Attachment { client, key }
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
        let client = Arc::new(Client { id, connections: Mutex::default(), accounts: Default::default() });
        known.clients.insert(id, Arc::downgrade(&client));
        client
    }

    pub fn connected(&self) -> Vec<ConnectedClient> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let clients = known.clients.values().filter_map(Weak::upgrade).map(|client| {
            let connections = client.connections.lock().unwrap_or_else(PoisonError::into_inner);
            let rpcs = connections.values().map(|calls| calls.strong_count().saturating_sub(1)).sum();
            ConnectedClient { id: client.id, connections: connections.len(), rpcs }
        });
        clients.filter(|client| client.connections > 0).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_has_the_open_calls_of_all_its_connections() {
        let clients = Clients::default();
        let id = ClientId::Address(None);
        let counts = || Vec::from_iter(clients.connected().iter().map(|of| (of.connections, of.rpcs)));
        let one = Arc::new(());
        let other = Arc::new(());
        let first = clients.connect(id, &one);
        let second = clients.connect(id, &other);
        let _calls = [&one, &one, &other].map(Arc::clone);
        assert_eq!(counts(), [(2, 3)]);
        drop(first);
        assert_eq!(counts(), [(1, 1)]);
        drop(second);
        assert!(counts().is_empty());
    }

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
