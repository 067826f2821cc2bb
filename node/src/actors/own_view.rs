//! The newest state for one worker. Each use of a shared state writes to its lock and to its reference count, and on
//! a large machine, these cache lines would move between the processors for each request.

use crate::storage::state::FjallReader;
use quorate_core::machine::View;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::{Notify, watch};

/// A worker copies a state at this use of it. A copy costs a wake-up at the next write, and may make the worker free
/// the old state, which is cheaper for the state half. So it pays only while reads far outnumber the published states.
const COPIED_AT_USE: u32 = 64;

type SharedView = Arc<View<FjallReader>>;

#[derive(Debug)]
pub(super) struct OwnView {
    own: Mutex<Own>,
    copied: Notify,
}

#[derive(Debug)]
struct Own {
    published: watch::Receiver<SharedView>,
    /// Of the last state that `published` has seen.
    uses: u32,
    copy: Option<SharedView>,
}

impl OwnView {
    /// A task of the calling thread drops each outdated copy, so that an idle worker keeps no old state.
    pub fn start_here(mut published: watch::Receiver<SharedView>) -> Arc<Self> {
        let own = Mutex::new(Own { published: published.clone(), uses: 0, copy: None });
        let view = Arc::new(Self { own, copied: Notify::new() });
        let watched = Arc::clone(&view);
        actix_rt::spawn(async move {
            loop {
                published.mark_unchanged();
                if watched.renewed().copy.is_none() {
                    watched.copied.notified().await;
                } else if published.changed().await.is_err() {
                    return;
                }
            }
        });
        view
    }

    /// The newest published state, or a copy of it.
    pub fn get(&self) -> SharedView {
        let mut own = self.renewed();
        if let Some(copy) = &own.copy {
            return Arc::clone(copy);
        }
        let view = own.published.borrow().clone();
        own.uses += 1;
        if own.uses == COPIED_AT_USE {
            own.copy = Some(Arc::new(View::clone(&view)));
            self.copied.notify_one();
        }
        view
    }

    /// tokio counts a new value before anybody can read it. So once a thread has seen a state, or a reply that
    /// follows it, this drops each earlier copy. Otherwise it reads only that count.
    fn renewed(&self) -> MutexGuard<'_, Own> {
        let mut own = self.own.lock().unwrap_or_else(PoisonError::into_inner);
        if own.published.has_changed().unwrap_or(false) {
            own.published.mark_unchanged();
            own.uses = 0;
            own.copy = None;
        }
        own
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::actors::Shared;

    #[actix_rt::test]
    async fn a_copy_serves_only_until_the_next_state_and_an_idle_worker_drops_it() {
        let directory = tempfile::tempdir().unwrap();
        let shared = Shared::of_a_new_member(directory.path());
        let own = OwnView::start_here(shared.view.subscribe());
        let publish = || {
            let next = Arc::new(View::clone(&shared.view.borrow()));
            shared.publish(Arc::clone(&next));
            next
        };
        let copy = || (0..COPIED_AT_USE).fold(own.get(), |_, _| own.get());
        assert!(!Arc::ptr_eq(&copy(), &shared.view.borrow()));
        assert!(Arc::ptr_eq(&publish(), &own.get()));
        let kept = Arc::downgrade(&copy());
        tokio::task::yield_now().await;
        assert!(kept.strong_count() > 0);
        publish();
        tokio::task::yield_now().await;
        assert_eq!(kept.strong_count(), 0);
    }
}
