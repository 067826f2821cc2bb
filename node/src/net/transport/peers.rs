//! The peers to which this member connects, and their addresses.

use super::{Transport, connection, hello::Channel};
use crate::url::{Address, Url};
use quorate_core::{cluster::admission::Addresses, consensus::Configuration, types::MemberId};
use quorate_wire::queue::{Queue, Queues};
use std::{collections::BTreeMap, sync::Arc};
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

/// The peers to which this member connects.
#[derive(Debug)]
pub(super) struct Peers {
    pub(super) addresses: Addresses,
    dialled: BTreeMap<MemberId, Peer>,
    /// The members that the log has named last.
    members: Vec<MemberId>,
}

#[derive(Debug)]
pub(super) struct Peer {
    pub(super) queues: Queues,
    addresses: watch::Sender<Vec<Url>>,
    _tasks: [AbortOnDropHandle<()>; 2],
}

impl Peers {
    pub(super) fn new(addresses: Addresses) -> Self {
        Self { addresses, dialled: BTreeMap::new(), members: Vec::new() }
    }

    pub(super) fn get(&self, member: MemberId) -> Option<&Peer> {
        self.dialled.get(&member)
    }

    pub(super) fn configure(&mut self, configuration: &Configuration, transport: &Transport) {
        let before = std::mem::replace(&mut self.members, configuration.members());
        for (member, urls) in configuration.peer_urls.iter().filter(|(member, _)| !before.contains(member)) {
            tracing::info!(target: "quorate", added_peer_id = %member, added_peer_peer_urls = urls.join(","), "added member");
        }
        for member in before.iter().filter(|member| !configuration.contains(**member)) {
            tracing::info!(target: "quorate", removed_remote_peer_id = %member, "removed member");
        }
        self.addresses.configure(configuration);
        self.dial(transport);
    }

    /// A peer has connected, and has sent its URLs.
    pub(super) fn connected(&mut self, member: MemberId, urls: &[String], transport: &Transport) {
        self.addresses.connected(member, urls);
        self.dial(transport);
    }

    /// The last connection of a peer has closed.
    pub(super) fn disconnected(&mut self, member: MemberId, transport: &Transport) {
        self.addresses.disconnected(member);
        self.dial(transport);
    }

    fn dial(&mut self, transport: &Transport) {
        let members = self.addresses.members();
        self.dialled.retain(|member, _| members.contains_key(member));
        for (member, urls) in members {
            let urls = parse(urls);
            if let Some(peer) = self.dialled.get(&member) {
                peer.addresses.send_if_modified(|known| std::mem::replace(known, urls.clone()) != urls);
            } else {
                self.dialled.insert(member, Peer::dial(member, urls, transport));
            }
        }
    }
}

impl Peer {
    fn dial(member: MemberId, addresses: Vec<Url>, transport: &Transport) -> Self {
        let queues = Queues::default();
        let addresses = watch::Sender::new(addresses);
        let dial = |channel, queue: &Arc<Queue>| {
            let (transport, addresses, queue) = (transport.clone(), addresses.subscribe(), Arc::clone(queue));
            let task = tokio::spawn(connection::dial(transport, member, addresses, channel, queue));
            AbortOnDropHandle::new(task)
        };
        let tasks = [dial(Channel::Control, &queues.control), dial(Channel::Bulk, &queues.bulk)];
        Self { queues, addresses, _tasks: tasks }
    }
}

/// The URLs that can be used for TCP connections.
fn parse(urls: Vec<&String>) -> Vec<Url> {
    let urls = urls.into_iter().filter_map(|url| Url::parse(url).ok());
    urls.filter(|url| matches!(url.address(), Address::Tcp { .. })).collect()
}
