//! A simulated link to a member. The test forwards the connections from other members, and delays their data.
//! Clients connect directly.

use harness::{
    prelude::*,
    wire::{self, Speed, Wire},
};
use std::sync::Arc;
use tokio::net::{TcpListener, TcpStream};

/// The link exists until this value is dropped.
pub struct Link {
    wire: Arc<Wire>,
    _forwarding: Load,
}

impl Link {
    /// Puts an unlimited link in front of a member that has not started yet.
    pub fn new(member: &mut Member) -> Result<Self> {
        let (outer, inner, wire) = (member.peer.clone(), free_address()?, Arc::<Wire>::default());
        member.set("--listen-peer-urls", &format!("http://{inner}"));
        let shared = Arc::clone(&wire);
        let forwarding = Load::start(Pace::Clients(1, Duration::ZERO), async move |_, _| {
            let listener = TcpListener::bind(&outer).await?;
            loop {
                let ((mut from, _), wire) = (listener.accept().await?, Arc::clone(&shared));
                let Ok(mut to) = TcpStream::connect(&inner).await else { continue };
                tokio::spawn(async move { wire::connect(&mut from, &mut to, &wire, &Wire::default()).await });
            }
        });
        Ok(Self { wire, _forwarding: forwarding })
    }

    pub fn limit(&self, speed: Speed) {
        self.wire.limit(speed);
    }

    /// The number of bytes that have passed at the limited speed.
    pub fn delayed_bytes(&self) -> usize {
        self.wire.delayed_bytes()
    }
}
