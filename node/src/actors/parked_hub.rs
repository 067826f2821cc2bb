//! A watch hub whose watches match no changes. One thread passes new views to all such hubs, so that a write wakes
//! only the threads of hubs that have work.

use crate::{clock::Clock, storage::state::FjallReader};
use actix::ArbiterHandle;
use quorate_core::{
    machine::View,
    watch::{Hub, HubEffect, Parking},
};
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::watch;

/// A hub with the effects that its actor has not sent yet.
type Content = (Hub<FjallReader>, Vec<HubEffect>);

pub(super) struct ParkedHub(Arc<Mutex<Option<Content>>>);

impl ParkedHub {
    /// Runs the hub on `thread` until it has work, and then calls `wake`.
    pub fn new(
        hub: Hub<FjallReader>,
        thread: &ArbiterHandle,
        mut views: watch::Receiver<Arc<View<FjallReader>>>,
        wake: impl FnOnce() + Send + 'static,
    ) -> Self {
        let content = Arc::new(Mutex::new(Some((hub, Vec::new()))));
        let parked = Self(Arc::clone(&content));
        // A view may have been published since the last step of the hub.
        views.mark_changed();
        thread.spawn(async move {
            while views.changed().await.is_ok() {
                let view = views.borrow_and_update().clone();
                let mut content = content.lock().unwrap_or_else(PoisonError::into_inner);
                let Some((hub, effects)) = content.as_mut() else { return };
                if Parking::step(hub, Clock.now(), view, effects) {
                    return wake();
                }
            }
        });
        parked
    }

    pub fn resume(self) -> Content {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take().expect("only this takes the hub")
    }
}
