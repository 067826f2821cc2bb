//! Decides when a hub is *parked*. A parked hub gets new views, but no flush. So one thread can pass a view to all idle
//! hubs, and a write wakes only the threads of hubs that have work.

use super::{Hub, HubEffect, HubInput};
use crate::machine::View;
use crate::storage::StateReader;
use crate::types::{Monotonic, Now};
use alloc::{sync::Arc, vec::Vec};

/// A hub is parked after this many views in a row without a response.
const IDLE_VIEWS: usize = 16;

/// Counts the idle views of a hub since it was created or resumed. Any input other than a view resumes a parked hub.
#[derive(Debug, Default)]
pub struct Parking {
    idle_views: usize,
}

impl Parking {
    /// The hub has stepped over a view, and has these responses that are not sent yet.
    pub const fn on_view(&mut self, effects: &[HubEffect]) {
        self.idle_views = if effects.is_empty() { self.idle_views + 1 } else { 0 };
    }

    /// Whether the host must park the hub, after the flush that follows a view.
    #[must_use]
    pub fn is_due<R: StateReader>(&self, hub: &Hub<R>, now: Monotonic) -> bool {
        self.idle_views >= knob!(IDLE_VIEWS, 1) && hub.behind() == 0 && hub.deadline() > now
    }

    /// Passes a view to a parked hub. Returns whether the host must resume and flush it.
    #[must_use]
    pub fn step<R: StateReader>(
        hub: &mut Hub<R>,
        now: Now,
        view: Arc<View<R>>,
        effects: &mut Vec<HubEffect>,
    ) -> bool {
        let deadline = hub.deadline();
        hub.step(now, HubInput::Published(view), effects);
        !effects.is_empty() || hub.deadline() != deadline || hub.behind() > 0
    }
}
