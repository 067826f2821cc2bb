//! Connections between machines. A hello goes to an address, and reaches any process that runs there.

use super::machine::{Machine, Run};
use quorate_core::cluster::admission::{Channel, PeerIdentity};
use quorate_core::consensus::Envelope;
use quorate_core::history::Holder;
use quorate_core::member::LogInput;
use quorate_core::types::Monotonic;
use quorate_wire::hello::{Hello, PeerRejection};

#[derive(Default)]
pub(super) struct Links(Vec<Link>);

struct Link {
    /// The machine at each end, with the identity that its process has sent.
    ends: [(usize, PeerIdentity); 2],
    /// The answer of `Roster::doubts` at each end.
    doubts: [Option<bool>; 2],
}

impl Links {
    fn peers_of(&self, at: usize) -> impl Iterator<Item = &(usize, PeerIdentity)> {
        self.0.iter().filter_map(move |Link { ends, .. }| {
            Some(&ends[1 - ends.iter().position(|(end, _)| *end == at)?])
        })
    }

    /// Ends the connections of processes that have ended, or that exclude or doubt each other.
    pub fn close(&mut self, machines: &mut [Machine]) {
        self.0.retain_mut(|Link { ends: [one, other], doubts }| {
            let sides = [(one.0, &other.1), (other.0, &one.1)];
            let stays = sides.iter().zip(doubts).all(|((at, peer), is_doubted)| {
                let Some(own) = machines[*at].process() else { return false };
                let roster = own.roster();
                *is_doubted = is_doubted.or_else(|| roster.doubts(own.identity().member, peer));
                *is_doubted != Some(true) && !roster.excludes(peer)
            });
            for (at, peer) in sides.into_iter().filter(|_| !stays) {
                if let Some(own) = machines[at].process()
                    && own.admission.closed(peer, Channel::Control)
                {
                    own.addresses.disconnected(peer.member);
                    own.inbox.push(LogInput::PeerClosed(peer.member));
                }
            }
            stays
        });
    }

    /// Sends a hello to each member to which the process has no connection.
    pub fn dial(&mut self, machines: &mut [Machine], at: usize, now: Monotonic) {
        self.close(machines);
        let Some(own) = machines[at].process().filter(|own| own.log.is_open()) else { return };
        let (from, peer_urls) = (own.identity(), own.addresses.own_urls());
        let mut members = own.addresses.members();
        self.peers_of(at).for_each(|(_, peer)| drop(members.remove(&peer.member)));
        let members = Vec::from_iter(
            members.into_iter().map(|(to, urls)| (to, Vec::from_iter(urls.into_iter().cloned()))),
        );
        for (to, urls) in members {
            if let Some(other) = machines.iter().position(|machine| machine.answers_at(&urls))
                && let Ok(ends) = machines.get_disjoint_mut([at, other])
                && let Some(peer) = greet(
                    ends,
                    &Hello {
                        from: from.clone(),
                        to,
                        channel: Channel::Control,
                        peer_urls: peer_urls.clone(),
                    },
                    now,
                )
            {
                self.0.push(Link { ends: [(at, from.clone()), (other, peer)], doubts: [None; 2] });
            }
        }
    }

    /// Delivers the messages of a turn, and counts the turn as a ping.
    pub fn send(&self, machines: &mut [Machine], at: usize, mut sent: Vec<Envelope>, now: Monotonic) {
        let Some(own) = machines[at].process().map(|own| own.identity()) else { return };
        for (other, peer) in self.peers_of(at) {
            let receiver = machines[*other].process().expect("connections end with their process");
            receiver.admission.heard(&own, now);
            receiver
                .inbox
                .extend(sent.extract_if(.., |envelope| envelope.to == peer.member).map(LogInput::Peer));
        }
    }
}

/// Returns the identity of the receiver if both sides admit each other.
fn greet([sender, receiver]: [&mut Machine; 2], hello: &Hello, now: Monotonic) -> Option<PeerIdentity> {
    if let Run::Applying(own) = &mut receiver.run {
        own.applicant.on_hello(hello.peer_urls.clone());
    }
    let (sender, receiver) = (sender.process()?, receiver.process().filter(|own| own.log.is_open())?);
    let (peer, roster) = (receiver.identity(), receiver.roster());
    let admitted = receiver.admission.check(&hello.from, &hello.peer_urls, &roster, now);
    if let Some(dismissal) = roster.dismissal_by(peer.member, &hello.from, &hello.peer_urls) {
        receiver.inbox.push(LogInput::Dismissed(dismissal));
    } else if admitted.as_ref().is_err_and(|error| hello.supersedes(peer.member, &roster, error)) {
        receiver.inbox.push(LogInput::Superseded(Holder::Member(hello.from.member)));
    }
    hello
        .check(peer.cluster, peer.member, admitted)
        .map_err(|rejection| sender.inbox.extend(input(rejection)))
        .ok()?;
    let admitted = sender.admission.check(&peer, &[], &sender.roster(), now);
    admitted.map_err(|error| receiver.inbox.extend(input(error.into()))).ok()?;
    sender.admission.opened(&peer, hello.channel, now);
    receiver.admission.opened(&hello.from, hello.channel, now);
    receiver.addresses.connected(hello.from.member, &hello.peer_urls);
    Some(peer)
}

fn input(rejection: PeerRejection) -> Option<LogInput> {
    match rejection {
        PeerRejection::Rejected(_) => None,
        PeerRejection::Banned(reason) => Some(LogInput::Banned(reason)),
        PeerRejection::Removed => Some(LogInput::Removed),
        PeerRejection::Dismissed(_, dismissal) => Some(LogInput::Dismissed(dismissal)),
    }
}
