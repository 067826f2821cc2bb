//! Carries the bytes between members over madsim's network.
//!
//! Each write is a datagram, because madsim's TCP neither loses, repeats nor reorders anything. The socket of
//! a host has a node of its own. Like a kernel, it works while the process is paused, and sends the last
//! bytes of a killed process.

use crate::engine::clock::Nanos;
use crate::engine::network::{Links, MEMBERS_MAX, Packet};
use crate::engine::randomness::Rng;
use crate::engine::tasks;
use madsim::net::{Endpoint, NetSim};
use madsim::task::NodeId;
use madsim::time::TimeHandle;
use quorate_core::storage::codec::FrameError;
use quorate_wire::frame::{FRAME_BYTES, FrameBuffer};
use serde::de::DeserializeOwned;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// For how many of a thousand packets the receiver also gets a damaged copy.
const DAMAGED_PERMILLE: u64 = 10;

const TAG: u64 = 0;

/// A packet, the time of its arrival, and the links that were cut when it was sent.
type Outgoing = (Packet, Nanos, Links);

pub(crate) struct Wire {
    /// Emptied in the nanosecond in which it is filled.
    outgoing: mpsc::UnboundedSender<Outgoing>,
    /// Empty between two packets, so all connections share it.
    buffer: FrameBuffer,
}

impl Wire {
    pub fn new(deliver: fn(Packet)) -> Self {
        let (outgoing, packets) = mpsc::unbounded_channel();
        tasks::spawn_on(&tasks::create_node(), transmit(packets, deliver));
        Self { outgoing, buffer: FrameBuffer::default() }
    }

    pub fn send(&self, packet: Packet, arrival: Nanos, cuts: Links) {
        self.outgoing.send((packet, arrival, cuts)).expect("the network runs as long as the world");
    }

    /// Decodes the `count` frames after `prefix` as a transport does, from reads that end at random places.
    pub fn read<T: DeserializeOwned>(
        &mut self,
        prefix: &[u8],
        mut bytes: &[u8],
        count: usize,
        rng: &mut Rng,
    ) -> Vec<T> {
        if prefix.is_empty() && rng.permille(DAMAGED_PERMILLE) {
            reject_damaged::<T>(bytes, count, rng);
        }
        let mut frames = Vec::with_capacity(count);
        let mut has_begun = false;
        while !bytes.is_empty() {
            let length =
                if rng.permille(500) { bytes.len() } else { rng.long_tail(1, bytes.len() as u64) as usize };
            self.buffer.bytes.extend_from_slice(&bytes[..length]);
            bytes = &bytes[length..];
            has_begun =
                has_begun || self.buffer.skip(prefix).expect("a connection begins with the known bytes");
            if !has_begun {
                continue;
            }
            loop {
                match self.buffer.take(FRAME_BYTES) {
                    Ok((frame, _)) => frames.push(frame),
                    Err(FrameError::Short { needed }) => {
                        self.buffer.reserve(needed);
                        break;
                    }
                    Err(error) => panic!("the receiver rejects a valid frame: {error}"),
                }
            }
        }
        let left = self.buffer.bytes.len();
        assert!(
            frames.len() == count && left == 0,
            "of {count} frames, the receiver gets {} and keeps {left} bytes",
            frames.len()
        );
        frames
    }
}

fn address(member: usize) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, member as u8 + 1], 2380))
}

/// One task sends for all hosts, because madsim has one setting for the latency of all links.
async fn transmit(mut packets: mpsc::UnboundedReceiver<Outgoing>, deliver: fn(Packet)) {
    let (net, clock) = (NetSim::current(), TimeHandle::current());
    let mut hosts = Vec::new();
    for member in 0..MEMBERS_MAX {
        hosts.push(listen(member, deliver).await);
    }
    let mut clogged: Links = 0;
    while let Some((packet, arrival, cuts)) = packets.recv().await {
        while clogged != cuts {
            let bit = (clogged ^ cuts).trailing_zeros() as usize;
            let (from, to) = (hosts[bit / MEMBERS_MAX].0, hosts[bit % MEMBERS_MAX].0);
            let change = if (cuts >> bit) & 1 == 1 { NetSim::clog_link } else { NetSim::unclog_link };
            change(&net, from, to);
            clogged ^= 1 << bit;
        }
        let latency = tasks::until(&clock, arrival);
        net.update_config(|config| config.send_latency = latency..latency + Duration::from_nanos(1));
        let (socket, to) = (&hosts[packet.from].1, address(packet.to));
        socket.send_to_raw(to, TAG, Box::new(packet)).await.expect("datagrams are lost silently");
    }
}

async fn listen(member: usize, deliver: fn(Packet)) -> (NodeId, Endpoint) {
    let (node, (bound, socket)) = (tasks::create_node(), oneshot::channel());
    NetSim::current().set_ip(node.id(), address(member).ip());
    tasks::spawn_on(&node, async move {
        let socket = Endpoint::bind(address(member)).await.expect("each host has its own address");
        let _ = bound.send(socket.clone());
        while let Ok((payload, _)) = socket.recv_from_raw(TAG).await {
            deliver(*payload.downcast::<Packet>().expect("only packets are sent"));
        }
    });
    (node.id(), socket.await.expect("the socket is bound"))
}

/// The checksum of TCP is weak, so a receiver must not accept a frame with a flipped bit. The real bytes stay intact.
fn reject_damaged<T: DeserializeOwned>(bytes: &[u8], count: usize, rng: &mut Rng) {
    let mut buffer = FrameBuffer::default();
    buffer.bytes.extend_from_slice(bytes);
    let place = rng.below(bytes.len() as u64) as usize;
    buffer.bytes[place] ^= 1 << rng.below(8);
    let is_accepted = (0..count).all(|_| buffer.take::<T>(FRAME_BYTES).is_ok());
    assert!(!is_accepted, "the receiver accepts {count} frames with a flipped bit in byte {place}");
}
#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::network::{Content, link};
    use std::cell::RefCell;

    thread_local!(static ARRIVALS: RefCell<Vec<Nanos>> = const { RefCell::new(Vec::new()) });

    #[test]
    fn packets_arrive_on_time_unless_their_direction_is_cut() {
        tasks::block_on(1, async {
            let wire = Wire::new(|_| ARRIVALS.with_borrow_mut(|times| times.push(tasks::now())));
            for (from, to, arrival, cuts) in [(0, 1, 10, link(0, 1)), (1, 0, 30, link(0, 1)), (0, 1, 20, 0)] {
                let content = Content::Messages(0, [0; 2]);
                wire.send(Packet { from, to, content, bytes: bytes::Bytes::new() }, arrival, cuts);
            }
            tasks::sleep(40).await;
        });
        assert_eq!(ARRIVALS.take(), [20, 30]);
    }
}
