//! The handlers of `/v2/keys` without forms, JSON and actix, for the simulator.

use super::{admit, form::Read, read_node, watch::Watcher, write_node};
use crate::{
    backend::{Backend, Source},
    limits::connection::Connection,
    observe::call_record::Step,
    server_context::ServerContext,
    service::{Call, Service},
};
use quorate_core::v2::{Access, Error, Event, Listing, NodePath, Request, WatchPoint};
use std::sync::Arc;

/// The v2 keys, as a client without credentials sees them.
#[derive(Debug)]
pub struct V2Keys<B> {
    service: Service<B>,
    connection: Connection,
}

#[expect(clippy::missing_errors_doc, reason = "each error is the one that a client receives")]
impl<B: Backend> V2Keys<B> {
    /// All calls count for `connection`.
    pub fn new(backend: B, server: &ServerContext, connection: Connection) -> Self {
        Self { service: Service::new(backend, server.clone()), connection }
    }

    fn begin(&self) -> Result<Call, Error> {
        let call = Call::anonymous(Source::Gateway, Some(&self.connection));
        admit(&self.service, &call).map(|()| call)
    }

    /// Returns the index of the tree, and the node.
    pub async fn get(&self, path: &NodePath, recursive: bool, quorum: bool) -> Result<(u64, Listing), Error> {
        let call = self.begin()?;
        let read = Read { recursive, quorum };
        let access = Access { recursive, ..Access::default() };
        let mut step = Step::begin(&self.service.server, &call, None);
        let (index, node) = read_node(&self.service, path, &read, access, &mut step, |node| node).await?;
        Ok((index, node.response))
    }

    /// Writes or deletes a node.
    pub async fn change(&self, request: Request) -> Result<Arc<Event>, Error> {
        write_node(&self.service, request, Access { writes: true, ..Access::default() }, &self.begin()?).await
    }

    /// Waits for the first event from this index on. `None`: the response has ended without one.
    pub async fn wait(&self, point: WatchPoint, from: u64) -> Result<Option<Arc<Event>>, Error> {
        let access = Access { recursive: point.recursive, ..Access::default() };
        let (_, mut watcher) =
            Watcher::open(&self.service, self.begin()?, (point, from, false), access).await?;
        Ok(watcher.next_event().await)
    }
}
