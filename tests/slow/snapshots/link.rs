//! A simulated link to a member. The test forwards the connections between members, and delays the data for this
//! member. Clients connect directly.

use harness::{
    prelude::*,
    wire::{self, Speed, Wire},
};
use std::sync::Arc;

/// The link exists until this value is dropped.
pub struct Link {
    wire: Arc<Wire>,
    _forwarding: Vec<Load>,
}

impl Link {
    /// Puts an unlimited link in front of the member `behind`. No member may have started yet.
    pub fn new(members: &mut [Member], behind: usize) -> Result<Self> {
        let wire = Arc::<Wire>::default();
        let forward = |(index, member)| forward(member, index == behind, Arc::clone(&wire));
        let forwarding = members.iter_mut().enumerate().map(forward).collect::<Result<_>>()?;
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

/// A member also receives through the connections that it opens. The other members are connected before the link is
/// limited, so their later connections count as those of the member behind the link.
fn forward(member: &mut Member, is_behind: bool, wire: Arc<Wire>) -> Result<Load> {
    wire::proxy(member, move || {
        let wire_if = |passes| if passes { Arc::clone(&wire) } else { Arc::default() };
        (wire_if(is_behind), wire_if(!is_behind && wire.is_limited()))
    })
}
