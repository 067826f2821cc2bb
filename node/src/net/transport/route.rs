//! The way to a peer on one channel. Both members open a connection, and one of the two, the *carrier*, takes all
//! queued messages, so that they stay in order.

use super::frame::Heard;
use quorate_wire::queue::Queue;
use std::{sync::Arc, time::Duration};
use tokio::sync::{Notify, watch};

#[derive(Debug)]
pub(super) struct Route {
    pub queue: Arc<Queue>,
    pub carrier: watch::Sender<Option<Carrier>>,
    /// An attempt of this member to connect again has failed.
    pub dial_failed: Notify,
}

/// The connection that carries the messages, or has carried them last.
#[derive(Debug)]
pub(super) struct Carrier {
    /// Identifies the connection, too.
    heard: Heard,
    is_open: bool,
    is_dialled: bool,
}

impl Route {
    pub fn new(queue: &Arc<Queue>) -> Self {
        Self { queue: Arc::clone(queue), carrier: watch::Sender::new(None), dial_failed: Notify::new() }
    }

    /// Whether the connection is the carrier. It replaces one that has closed or was silent for `patience`: behind
    /// a proxy, a connection to a dead machine stays open. A connection that this member has dialled also
    /// replaces an accepted one, so that the two directions do not hold each other up.
    pub fn claim(&self, heard: &Heard, is_dialled: bool, patience: Duration) -> bool {
        if self.is_carrier(heard) {
            return true;
        }
        heard.silence() < patience
            && self.carrier.send_if_modified(|carrier| {
                match carrier.as_ref().filter(|carrier| carrier.heard.silence() < patience) {
                    Some(carrier) if carrier.is_open && (carrier.is_dialled || !is_dialled) => return false,
                    // After a mere reset, the messages are still of use.
                    Some(_) => {}
                    // This member may have been paused itself.
                    None if carrier.as_ref().is_some_and(|carrier| carrier.is_open) => {}
                    None => self.queue.clear(),
                }
                *carrier = Some(Carrier { heard: heard.clone(), is_open: true, is_dialled });
                true
            })
    }

    pub fn is_carrier(&self, heard: &Heard) -> bool {
        self.carrier.borrow().as_ref().is_some_and(|carrier| carrier.heard == *heard)
    }

    pub fn is_open(&self) -> bool {
        self.carrier.borrow().as_ref().is_some_and(|carrier| carrier.is_open)
    }

    /// The connection has ended.
    pub fn release(&self, heard: &Heard) {
        self.carrier.send_if_modified(|carrier| {
            let own = carrier.as_mut().filter(|carrier| carrier.heard == *heard);
            own.is_some_and(|carrier| std::mem::take(&mut carrier.is_open))
        });
    }
}
