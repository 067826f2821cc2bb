//! Waits for changes of the tree: until the first event, or streaming one line for each event while the
//! client is connected.

use crate::{
    api::{
        http::response_body::{PIECE_BYTES, ResponseBody},
        v2::{
            auth,
            response::{EventJson, Headers},
        },
    },
    backend::Backend,
    observe::{
        load::{
            keys::{Keys, Outcome},
            prefix::Prefix,
        },
        metrics::counters::GaugeShare,
    },
    server_context::Stopping,
    service::{Call, Service},
};
use actix_web::{HttpResponse, http::StatusCode};
use bytes::Bytes;
use futures::stream;
use quorate_core::{
    kv::auth::{self as v3, AuthRevision},
    v2::{Access, Caller, Error, Event, WatchPoint},
};
use std::sync::Arc;
use tokio::sync::watch;

/// A watcher of the tree. Events come from the history of the tree and are not queued, so the stream ends if
/// the client falls behind by more than the history. The client then learns that from its next request.
pub(super) struct Watcher<B> {
    service: Service<B>,
    call: Call,
    point: WatchPoint,
    /// The caller and its access. The stream ends if the permission is revoked.
    access: (Caller, Access),
    /// While the API [is guarded](auth::is_guarded), the stream ends unless this is still the login of a root.
    v3_login: (v3::Caller, AuthRevision),
    /// Index of the next possible event.
    from: u64,
    stream: bool,
    changes: watch::Receiver<u64>,
    stopping: Stopping,
    /// The line that is being sent.
    line: Option<ResponseBody>,
    is_over: bool,
    _open: GaugeShare,
}

pub(super) async fn respond<B: Backend>(
    service: &Service<B>,
    call: Call,
    watched: (WatchPoint, u64, bool),
    access: Access,
) -> Result<HttpResponse, Error> {
    let (index, watcher) = Watcher::open(service, call, watched, access).await?;
    let head = Headers::new(&service.backend.status(), index);
    Ok(head.response(StatusCode::OK).streaming(stream::unfold(watcher, |mut watcher| async move {
        let piece = watcher.next().await?;
        Some((Ok::<_, actix_web::Error>(piece), watcher))
    })))
}

fn keys(point: &WatchPoint) -> Keys {
    Keys::One(Prefix::of_v2(point.path.or_slash()), 0)
}

impl<B: Backend> Watcher<B> {
    /// Also returns the index of the tree.
    pub async fn open(
        service: &Service<B>,
        call: Call,
        (point, from, stream): (WatchPoint, u64, bool),
        access: Access,
    ) -> Result<(u64, Self), Error> {
        let checked = service.backend.current();
        let caller = auth::permitted(service, &checked, &call, &point.path, access).await?;
        let v3_login = (auth::v3_caller(service, &checked, &call), checked.auth().revision());
        service.server.metrics().counters.v2_watch_requests.inc();
        service.count(keys(&point), Outcome::Read(0), &call);
        let changes = service.backend.v2_changes();
        let view = service.backend.current();
        let index = view.v2_index();
        let from = if from == 0 { index + 1 } else { from };
        // Only checks whether the index is still in the history.
        view.v2_next_event(&point, &mut from.clone())?;
        let stopping = service.server.stopping();
        let watcher = Self {
            service: service.clone(),
            call,
            point,
            access: (caller, access),
            v3_login,
            from,
            stream,
            changes,
            stopping,
            line: None,
            is_over: false,
            _open: GaugeShare::new(&service.server.metrics().counters.v2_watchers, 1),
        };
        Ok((index, watcher))
    }

    async fn next(&mut self) -> Option<Bytes> {
        loop {
            if let Some(piece) = self.line.as_mut().and_then(|line| line.next_piece(PIECE_BYTES)) {
                return Some(piece);
            }
            self.line = None;
            if self.is_over {
                return None;
            }
            let event = self.next_event().await?;
            self.is_over = !self.stream;
            let permit = self.service.permit(event.bytes(), &self.call).await.ok()?;
            self.service.count(keys(&self.point), Outcome::Events(event.bytes()), &self.call);
            self.line = Some(ResponseBody::new(EventJson::event(&event).line(), permit));
        }
    }

    pub async fn next_event(&mut self) -> Option<Arc<Event>> {
        loop {
            self.changes.borrow_and_update();
            let view = self.service.backend.current();
            let (caller, login) = self.v3_login;
            let is_shut_out = auth::is_guarded(&self.service, &view)
                && view.auth().check_root(caller).and(view.auth().check_login(caller, Some(login))).is_err();
            match view.v2_next_event(&self.point, &mut self.from) {
                Ok(Some(_)) if is_shut_out => return None,
                Ok(Some(_)) if !view.v2_auth().permits(&self.access.0, &self.point.path, self.access.1) => {
                    return None;
                }
                Ok(Some(event)) => return Some(event),
                Ok(None) => {}
                Err(_) => return None,
            }
            tokio::select! {
                biased;
                _ = self.stopping.wait() => return None,
                () = self.call.disconnected() => return None,
                changed = self.changes.changed() => changed.ok()?,
            }
        }
    }
}
