//! The peers to which this member connects, and their addresses.

use super::{Transport, dial::Dialler, hello::Channel, route::Route, traffic::Connected};
use crate::url::{Address, Url};
use quorate_core::{cluster::admission::Addresses, consensus::Configuration, types::MemberId};
use quorate_web::{Event, HexId, Observations};
use quorate_wire::queue::Queues;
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
    /// By channel.
    routes: [Arc<Route>; 2],
    shown: Option<Shown>,
    _tasks: [AbortOnDropHandle<()>; 2],
}

/// Shows a peer as connected in the metrics and in the console, until this is dropped.
#[derive(Debug)]
struct Shown {
    observations: Observations,
    member: HexId,
    _counted: Connected,
}

impl Drop for Shown {
    fn drop(&mut self) {
        self.observations.peer_lost(self.member);
    }
}

impl Peers {
    pub(super) fn new(addresses: Addresses) -> Self {
        Self { addresses, dialled: BTreeMap::new(), members: Vec::new() }
    }

    pub(super) fn get(&self, member: MemberId) -> Option<&Peer> {
        self.dialled.get(&member)
    }

    pub(super) fn route(&self, member: MemberId, channel: Channel) -> Option<Arc<Route>> {
        self.get(member).map(|peer| Arc::clone(&peer.routes[channel as usize]))
    }

    /// A control connection works, in either direction.
    pub(super) fn show_connected(&mut self, member: MemberId, transport: &Transport) {
        let settings = &transport.0.settings;
        if let Some(peer) = self.dialled.get_mut(&member).filter(|peer| peer.shown.is_none()) {
            let _counted = settings.traffic.connected(settings.member, member);
            let observations = settings.observations.clone();
            let member = HexId(member);
            observations.add(Event::PeerConnected { member });
            peer.shown = Some(Shown { observations, member, _counted });
        }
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
        self.dialled.entry(member).and_modify(|peer| peer.shown = None);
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
        let routes = [&queues.control, &queues.bulk].map(|queue| Arc::new(Route::new(queue)));
        let tasks = [Channel::Control, Channel::Bulk].map(|channel| {
            let transport = transport.clone();
            let route = Arc::clone(&routes[channel as usize]);
            let dialler = Dialler { transport, member, channel, route, addresses: addresses.subscribe() };
            AbortOnDropHandle::new(tokio::spawn(dialler.run()))
        });
        Self { queues, addresses, routes, shown: None, _tasks: tasks }
    }
}

/// The URLs that can be used for TCP connections.
fn parse(urls: Vec<&String>) -> Vec<Url> {
    let urls = urls.into_iter().filter_map(|url| Url::parse(url).ok());
    urls.filter(|url| matches!(url.address(), Address::Tcp { .. })).collect()
}
