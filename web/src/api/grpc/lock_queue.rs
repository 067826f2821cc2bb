//! The lock queue behind Lock and Election: carries out the effects of [`quorate_core::kv::lock_queue`].

use crate::{
    api_error::ApiError,
    backend::{
        Backend, Source,
        watch_stream::{WatchReceiver, WatchSender, WatchStreamRequest},
    },
    proto::etcdserverpb as pb,
    runtime::{spawn, until},
    service::{Call, INLINE_BYTES, Service},
};
use bytes::Bytes;
use quorate_core::knob;
use quorate_core::{
    command::{Proposable as _, RequestError, Txn, TxnReply, encode_command},
    kv::{
        auth::{AuthRevision, Caller},
        lock_queue::{Acquisition, Ownership, Waiter, WaiterEffect, WaiterInput},
        mvcc::Meter,
    },
    types::{KeyRange, LeaseId, Revision},
    watch::{Canceled, UnreadEvents, WatchEvent, WatchRequest},
};
use std::collections::VecDeque;
use tokio::sync::oneshot;

/// Attempts to remove a queue key. If all fail, the key is deleted when its lease ends.
pub(crate) const LEAVE_ATTEMPTS: usize = 3;

/// A lease as clients name it: 0 is none.
pub(super) fn lease(id: i64) -> Option<LeaseId> {
    (id != 0).then_some(LeaseId(id))
}

impl<B: Backend> Service<B> {
    /// Waits until the caller owns the queue; `None` if its lease ended before. If the caller disconnects or
    /// its deadline passes, its queue key is removed. A task of its own does that, because a command on its
    /// way into the log may still create the key.
    pub(super) async fn acquire(
        &self,
        acquisition: Acquisition,
        call: &Call,
    ) -> Result<Option<Ownership>, ApiError> {
        let (sender, receiver) = oneshot::channel();
        spawn(self.clone().wait_in_queue(acquisition, call.clone(), sender));
        // The task ends without a result only when the process stops.
        receiver.await.unwrap_or_else(|_| Err(RequestError::Stopped.into()))
    }

    async fn wait_in_queue(
        self,
        acquisition: Acquisition,
        call: Call,
        mut caller: oneshot::Sender<Result<Option<Ownership>, ApiError>>,
    ) {
        let (mut waiter, mut effect) = Waiter::new(acquisition);
        let ownership = loop {
            if let WaiterEffect::Done(ownership) = effect {
                break Ok(ownership);
            }
            let input = match waiter.is_waiting() {
                false => self.run(effect, &call).await,
                true => tokio::select! {
                    biased;
                    input = self.run(effect, &call) => input,
                    reason = self.wait_for_end(&mut caller, &call) => Err(reason),
                },
            };
            match input {
                Ok(input) => effect = waiter.step(input),
                Err(error) => break Err(error),
            }
        };
        if ownership.is_err() {
            self.leave(&waiter, &call).await;
        }
        if let Err(Ok(Some(_))) = caller.send(ownership) {
            self.leave(&waiter, &call).await;
        }
    }

    /// Carries out one effect of a waiter.
    async fn run(&self, effect: WaiterEffect, call: &Call) -> Result<WaiterInput, ApiError> {
        match effect {
            WaiterEffect::GrantLease { ttl_s } => self.grant(ttl_s, call).await.map(WaiterInput::Lease),
            WaiterEffect::Txn(txn) => self.run_internal_txn(txn, call).await.map(WaiterInput::Txn),
            WaiterEffect::Watch { keys, from } => {
                let mut changes = Changes::open(self, call);
                for key in keys {
                    let range = KeyRange { key, end: Bytes::new() };
                    let deletions = WatchRequest { range, no_put: true, ..WatchRequest::default() };
                    changes.add(WatchRequest { start_revision: from, ..deletions }).await?;
                }
                changes.next().await.map(|_| WaiterInput::Changed)
            }
            WaiterEffect::Done(_) => unreachable!("a finished waiter has no effect to run"),
        }
    }

    /// Waits until the result is no longer needed, and returns the reason.
    async fn wait_for_end<T>(&self, caller: &mut oneshot::Sender<T>, call: &Call) -> ApiError {
        let mut stopping = self.server.stopping();
        tokio::select! {
            biased;
            () = caller.closed() => ApiError::ClientDisconnected,
            () = call.disconnected() => ApiError::ClientDisconnected,
            () = until(call.context.deadline) => ApiError::DeadlineExceeded,
            error = stopping.wait() => error,
        }
    }

    async fn leave(&self, waiter: &Waiter, of: &Call) {
        let mut call = Call::anonymous(Source::Internal, None);
        call.context.caller = of.context.caller;
        let Some(leave) = waiter.leave() else { return };
        for _ in 0..LEAVE_ATTEMPTS {
            if self.run_internal_txn(leave.clone(), &call).await.is_ok() {
                return;
            }
        }
    }

    pub(super) async fn run_internal_txn(&self, txn: Txn, call: &Call) -> Result<TxnReply, ApiError> {
        self.admit(call, false)?;
        txn.validate(self.server.options().max_txn_ops)?;
        let bytes = encode_command(&txn.clone().into()).len();
        let reply = self.run_txn(txn, bytes, call).await?;
        // Each of its few ranges returns at most one key.
        Ok(Txn::unpack(self.backend.current().complete(reply)?.into_reply()))
    }

    pub(super) async fn grant(&self, ttl_s: i64, call: &Call) -> Result<LeaseId, ApiError> {
        Ok(LeaseId(self.lease_grant(pb::LeaseGrantRequest { id: 0, ttl: ttl_s }, call).await?.id))
    }
}

/// Changes of some keys, from a watch stream of this member.
pub(super) struct Changes<B> {
    backend: B,
    /// The caller needs permission to read the watched keys.
    caller: Caller,
    login: Option<AuthRevision>,
    sender: WatchSender,
    receiver: WatchReceiver,
    /// Events, each with the revision that etcd would put in the header of its response.
    events: VecDeque<(Revision, WatchEvent)>,
    /// The rest of a large response, with the same revision.
    unread: Option<(Revision, Box<UnreadEvents>)>,
    /// Size of the response that contains these events.
    taken_bytes: usize,
}

impl<B: Backend> Changes<B> {
    pub fn open(service: &Service<B>, call: &Call) -> Self {
        let (sender, receiver) = service.backend.watch(call.context);
        let backend = service.backend.clone();
        let caller = call.context.caller;
        let login = service.login(call);
        Self {
            backend,
            caller,
            login,
            sender,
            receiver,
            events: VecDeque::new(),
            unread: None,
            taken_bytes: 0,
        }
    }

    pub async fn add(&self, request: WatchRequest) -> Result<(), ApiError> {
        let request = WatchRequest { caller: self.caller, login: self.login, ..request };
        self.sender
            .0
            .send(WatchStreamRequest::Create(request))
            .await
            .map_err(|_| RequestError::Stopped.into())
    }

    /// Returns the next change, or `None` after a compaction, when the keys must be read again.
    pub async fn next(&mut self) -> Result<Option<(Revision, WatchEvent)>, ApiError> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(Some(event));
            }
            if let Some((revision, unread)) = self.unread.as_mut().filter(|(_, unread)| unread.bytes() > 0) {
                let view = self.backend.current();
                let mut meter = Meter::new(knob!(INLINE_BYTES, 300), 0);
                match view.read_events(unread, knob!(INLINE_BYTES, 300), &mut meter).await {
                    Err(RequestError::ReadTooSlowly) => return Ok(None),
                    events => self.events.extend(events?.into_iter().map(|event| (*revision, event))),
                }
                continue;
            }
            self.unread = None;
            if self.taken_bytes > 0 {
                self.receiver.drained.add(std::mem::take(&mut self.taken_bytes));
            }
            let response = self.receiver.responses.recv().await.ok_or(RequestError::Stopped)?;
            self.taken_bytes = response.bytes();
            self.unread = response.unread.map(|unread| (response.store_revision, unread));
            match response.canceled {
                None => self
                    .events
                    .extend(response.events.iter().map(|event| (response.store_revision, event.clone()))),
                Some(Canceled::Compacted(_)) => return Ok(None),
                Some(Canceled::Forbidden(error)) => return Err(error.into()),
                Some(Canceled::TooManyWatches(limit)) => {
                    return Err(RequestError::TooManyRequests(limit.limit()).into());
                }
                Some(_) => return Err(RequestError::Stopped.into()),
            }
        }
    }
}
