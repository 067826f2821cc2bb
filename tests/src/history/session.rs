//! The connections of one client of a history. Each request and each response is recorded.

use super::{recorder::Recorder, wire};
use crate::{client::Client, watcher::Watcher};
use quorate_checker::history::{ClientId, Delivery, OpId, Outcome, Record, Request, Response, Watch};
use quorate_messages::{from_event, revision_of, to_watch};
use std::{error::Error, sync::Arc, time::Duration};
use tokio::time::timeout;
use tonic::Status;

/// Errors that a new token ends.
const TOKEN_ERRORS: [&str; 3] = ["invalid auth token", "user name is empty", "revision of auth store is old"];
/// A member hashes the password of each login, which is slow on purpose.
const LOGIN_LIMIT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub struct Login {
    pub user: String,
    pub password: String,
}

/// A client with its own connection to each member, as a separate program would have.
#[derive(Debug)]
pub struct Session {
    number: ClientId,
    recorder: Arc<Recorder>,
    members: Vec<Client>,
    /// The member that gets the next request.
    pub member: usize,
    /// The member and its incarnation that got the last request.
    attached: Option<(usize, u64)>,
    /// The session logs in whenever a member rejects its token.
    pub login: Option<Login>,
    /// The last operation that has failed, and its error.
    pub last_failure: Option<(OpId, String)>,
}

impl Session {
    pub fn new(number: ClientId, recorder: &Arc<Recorder>, members: &[Client]) -> Self {
        Self {
            number,
            recorder: Arc::clone(recorder),
            members: members.iter().map(Client::reconnected).collect(),
            member: number as usize % members.len(),
            attached: None,
            login: None,
            last_failure: None,
        }
    }

    /// The current connection, for requests that are no part of the history.
    pub fn client(&self) -> &Client {
        &self.members[self.member]
    }

    /// Changes to the next member.
    pub fn switch(&mut self) {
        self.member = (self.member + 1) % self.members.len();
    }

    /// Allows the next serializable read to go back, because the member may have restarted unnoticed.
    pub fn detach(&mut self) {
        self.attached = None;
    }

    /// Replaces a connection that may be dead.
    pub fn reconnect(&mut self) {
        self.members[self.member] = self.client().reconnected();
    }

    /// Gets a new token and returns it, if the session has a login.
    pub async fn log_in(&mut self) -> Result<Option<String>, Status> {
        let Some(Login { user, password }) = &self.login else { return Ok(None) };
        let token = within(LOGIN_LIMIT, self.client().without_token().token(user, password)).await?;
        self.members.iter_mut().for_each(|client| *client = client.with_token(&token));
        Ok(Some(token))
    }

    /// Sends one operation. `request` receives the number of the operation, to make its values unique.
    pub async fn operate(&mut self, limit: Duration, request: impl FnOnce(OpId) -> Request) -> Outcome {
        let (op, request) = self.invoke(request);
        let result = within(limit, Box::pin(wire::send(self.client(), &request, limit))).await;
        // After a restart, the incarnation that has responded is unknown.
        if request.is_serializable() && self.attached != Some(self.here()) {
            return self.finish(op, Err(Status::aborted("the member has restarted"))).await;
        }
        self.finish(op, result).await
    }

    /// Opens a watch on a stream of its own. The watch must have a start revision.
    pub async fn watch(&mut self, limit: Duration, watch: Watch) -> Option<RecordedWatch> {
        let (create, next_revision) = (to_watch(&watch), watch.start_revision);
        let (op, _) = self.invoke(|_| Request::Watch(watch));
        let (watcher, result) = match within(limit, self.client().watch(create)).await {
            Ok((watcher, first)) if first.created && !first.canceled => {
                (Some(watcher), Ok(Response::Watch { revision: revision_of(first.header.as_ref()) }))
            }
            Ok((_, first)) => (None, Err(Status::aborted(first.cancel_reason))),
            Err(status) => (None, Err(status)),
        };
        self.finish(op, result).await;
        Some(RecordedWatch { op, watcher: watcher?, recorder: Arc::clone(&self.recorder), next_revision })
    }

    fn here(&self) -> (usize, u64) {
        (self.member, self.recorder.incarnation(self.member))
    }

    fn invoke(&mut self, request: impl FnOnce(OpId) -> Request) -> (OpId, Request) {
        let here = self.here();
        if self.attached.replace(here) != Some(here) {
            self.recorder.note(|at| Record::Attached { client: self.number, at, member: self.member as u64 });
        }
        self.recorder.invoke(self.number, request)
    }

    async fn finish(&mut self, op: OpId, result: Result<Response, Status>) -> Outcome {
        let error = result.as_ref().err().map(describe);
        let outcome =
            result.map_or_else(|status| wire::from_status(&status), |response| Outcome::Ok { response });
        self.recorder.returned(op, outcome.clone());
        if let Some(mut error) = error {
            if TOKEN_ERRORS.iter().any(|text| error.contains(text))
                && let Err(status) = self.log_in().await
            {
                error = describe(&status);
            }
            self.last_failure = Some((op, error));
        }
        outcome
    }
}

async fn within<T>(limit: Duration, request: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let late = |_| Status::deadline_exceeded(format!("no response within {limit:?}"));
    timeout(limit, request).await.map_err(late)?
}

/// The message of the server, or else the root cause.
pub fn describe(status: &Status) -> String {
    let cause = std::iter::successors(status.source(), |error| Error::source(*error)).last();
    cause.map_or_else(|| status.message().to_owned(), ToString::to_string)
}

/// An open watch.
#[derive(Debug)]
pub struct RecordedWatch {
    op: OpId,
    watcher: Watcher,
    recorder: Arc<Recorder>,
    /// The revision at which another watch continues this one.
    pub next_revision: i64,
}

impl RecordedWatch {
    pub fn ask_progress(&self) {
        self.watcher.ask_progress();
    }

    /// Records the next delivery. The watch has ended unless the delivery has a [`Delivery::through`].
    pub async fn next(&mut self) -> Delivery {
        let delivery = match self.watcher.next().await {
            Ok(response) if response.canceled && response.compact_revision > 0 => {
                self.next_revision = response.compact_revision;
                Delivery::Compacted { compact_revision: response.compact_revision }
            }
            Ok(response) if !response.canceled => {
                let revision = revision_of(response.header.as_ref());
                let events: Vec<_> = response.events.into_iter().map(from_event).collect();
                if events.is_empty() {
                    Delivery::Progress { revision }
                } else {
                    Delivery::Events { revision, events }
                }
            }
            _ => Delivery::Closed,
        };
        self.next_revision = self.next_revision.max(delivery.through().map_or(0, |through| through + 1));
        self.recorder.note(|at| Record::Delivered { watch: self.op, at, delivery: delivery.clone() });
        delivery
    }
}
