//! One request within `--command-timeout`. Unlike the writes of recipes, an arbitrary write cannot detect its
//! own earlier execution, so it is sent only once, to a member that has just responded.

use super::{Channel, Client};
use crate::failure::{BAD_CONNECTION, FAILED, Failure};
use futures::{
    FutureExt as _,
    future::{LocalBoxFuture, join_all},
};
use prost::Message;
use quorate_client::transport::{self, NO_LEADER};
use quorate_node::client::{IS_LEARNER, cause};
use quorate_web::proto::health::{HealthCheckRequest, health_client::HealthClient};
use std::{cell::Cell, error::Error as _, time::Duration};
use tokio::time::{Instant, timeout};
use tonic::{Request, Status, metadata::MetadataValue};

/// The defaults of etcdctl.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(5);
const DIAL_TIMEOUT: Duration = Duration::from_secs(2);
/// The beginning of the error after `--command-timeout`. Scripts search for these words of etcdctl.
pub const TIMED_OUT: &str = "context deadline exceeded";
/// Time for which a command with several endpoints looks for one with a leader.
const ELECTION_WAIT: Duration = Duration::from_millis(2_500);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// The request may be repeated.
    Read,
    Write,
}

/// Calls a unary RPC and waits for the response: `rpc!(client, Write, KvClient::put, request)`.
macro_rules! rpc {
    ($client:expr, $effect:ident, $service:ident::$method:ident, $request:expr) => {{
        let limit = $client.response_bytes_max();
        Box::pin($client.call(
            $crate::client::call::Effect::$effect,
            $request,
            async move |channel, request| {
                let mut service = $service::new(channel).max_decoding_message_size(limit);
                service.$method(request).await.map(tonic::Response::into_inner)
            },
        ))
        .await
    }};
}
pub(crate) use rpc;

impl Client {
    pub fn response_bytes_max(&self) -> usize {
        self.connection.max_recv_bytes.filter(|bytes| *bytes > 0).unwrap_or(usize::MAX)
    }

    /// Passes the request to `send`, with the first member that has a leader, or else with any that responds.
    pub async fn call<Q: Message + Clone, T>(
        &self,
        effect: Effect,
        request: Q,
        send: impl AsyncFn(Channel, Q) -> Result<T, Status>,
    ) -> Result<T, Failure> {
        let response = Cell::new(None);
        let (request, send, received) = (&request, &send, &response);
        let send = |channel| {
            let sending =
                async move { send(channel, request.clone()).await.map(|of| received.set(Some(of))) };
            sending.boxed_local()
        };
        self.send_with_failover(effect, request.encoded_len(), &send).await?;
        Ok(response.take().expect("the last attempt has succeeded"))
    }

    /// Knows no type of a message, so that it is compiled once instead of for each RPC.
    async fn send_with_failover<'a>(
        &self,
        effect: Effect,
        bytes: usize,
        send: &dyn Fn(Channel) -> LocalBoxFuture<'a, Result<(), Status>>,
    ) -> Result<(), Failure> {
        if let Some(limit) = self.connection.max_request_bytes.filter(|limit| (1..bytes).contains(limit)) {
            let text = format!("the request has {bytes} bytes: raise --max-request-bytes={limit}");
            return Err(Failure::new(FAILED, text));
        }
        let limit = self.connection.command_timeout.unwrap_or(COMMAND_TIMEOUT);
        let is_sent = Cell::new(false);
        let mut last_error = String::new();
        let attempt = async |channel: Channel| {
            is_sent.set(true);
            send(channel).await
        };
        let allow_retry = |status: Status, number: usize| {
            let is_final = if status.message() == IS_LEARNER {
                self.members().len() == 1
            } else {
                effect == Effect::Write && is_sent.get()
            };
            if is_final {
                return Err(status);
            }
            is_sent.set(false);
            last_error = format!("; {}", transport::last_error(&self.member(number).0, &status));
            Ok(())
        };
        let began = Instant::now();
        let probes = Cell::new(0);
        let members = self.members().len();
        let probe = |channel: Channel| {
            // Some requests need no leader, so every member will do once an election has had its time.
            let is_early =
                probes.replace(probes.get() + 1) < members || began.elapsed() < ELECTION_WAIT.min(limit / 2);
            Box::pin(self.probe(channel, limit, is_early && members > 1))
        };
        let ended = timeout(limit, Box::pin(self.repeat(probe, attempt, allow_retry))).await;
        let (mut text, is_unknown) = match ended {
            Ok(Ok(())) => return Ok(()),
            Ok(Err(status)) => (cause(&status), status.source().is_some()),
            Err(_) => (format!("{TIMED_OUT} after {limit:?} (--command-timeout){last_error}"), true),
        };
        if is_unknown && is_sent.get() && effect == Effect::Write {
            text += "; the change may have been applied, so check before you repeat it";
        }
        let is_login = !is_sent.get() && !self.settings().user.is_empty();
        Err(Failure::new(if is_login { BAD_CONNECTION } else { FAILED }, text))
    }

    /// The members that have a leader, or all if none has one.
    pub async fn serving_members(&self) -> Vec<&Channel> {
        let all = || self.members().iter().map(|(_, channel)| channel);
        let probes = join_all(all().map(|channel| self.probe(channel.clone(), COMMAND_TIMEOUT, true))).await;
        let has_none = probes.iter().all(Result::is_err);
        all().zip(probes).filter(|(_, probe)| has_none || probe.is_ok()).map(|(channel, _)| channel).collect()
    }

    /// Fails if the member does not respond within its share of the time `limit`.
    async fn probe(&self, channel: Channel, limit: Duration, needs_leader: bool) -> Result<(), Status> {
        let share = match self.members().len() {
            1 => Duration::MAX,
            count => self.connection.dial_timeout.unwrap_or(DIAL_TIMEOUT).min(limit / count as u32),
        };
        let mut health = HealthClient::new(channel);
        let mut request = Request::new(HealthCheckRequest::default());
        if needs_leader {
            request.metadata_mut().insert("hasleader", MetadataValue::from_static("true"));
        }
        match timeout(share, health.check(request)).await {
            Ok(Err(status)) if status.message() == NO_LEADER => Err(status),
            // Only errors of the transport have a source.
            Ok(Err(status)) if status.source().is_some() => Err(Status::unavailable(cause(&status))),
            Ok(_) => Ok(()),
            Err(_) => Err(Status::unavailable(format!("no response within {share:?}"))),
        }
    }
}
