//! The client's side of gRPC. It passes headers and bodies to the routes of `web`, without HTTP/2.

use crate::clients::effect::{Effect, emit, sleep};
use crate::clients::event::CallEvent;
use crate::clients::logins::{AUTHENTICATE, Credentials, NOT_ENABLED};
use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::randomness::Rng;
use bytes::{Buf as _, Bytes, BytesMut};
use futures::future::{Either, select};
use futures::stream::{self, BoxStream, StreamExt as _};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use prost::Message;
use quorate_web::proto::etcdserverpb::CompactionResponse;
use quorate_web::{Connection, ResponseBody, Routes};
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use tonic::body::Body;
use tonic::{Code, Status};

/// A flag and a length precede each message.
const PREFIX_BYTES: usize = 5;
/// The maximum number of messages in one frame.
const JOINED_MAX: usize = 4;
/// Root sends a request at most this often, with a login before each repetition.
const ATTEMPTS_MAX: u32 = 4;
/// After this time, an impatient client sends its request without a new token.
const LOGIN_TIMEOUT: Nanos = 300 * MILLISECOND;

#[derive(Clone, Debug)]
pub struct Channel {
    pub routes: Routes,
    pub connection: Connection,
    pub credentials: Option<Credentials>,
    pub timeout: Option<Nanos>,
    pub require_leader: bool,
    /// Decides where the body of the request is cut into frames.
    pub rng: Rng,
    /// How often a call that requires a leader tells the checks that it still waits.
    pub patience: Nanos,
}

impl Channel {
    pub async fn open(self, path: &str, requests: BoxStream<'static, Vec<u8>>) -> Result<Responses, Status> {
        let _ = self.log_in(false).await;
        self.exchange(path, self.token(), requests).await
    }

    pub async fn send(self, path: &str, request: Vec<u8>) -> Result<Responses, Status> {
        self.send_all(path, vec![request]).await
    }

    pub async fn send_all(self, path: &str, requests: Vec<Vec<u8>>) -> Result<Responses, Status> {
        let Some(credentials) = &self.credentials else {
            return self.open(path, stream::iter(requests).boxed()).await;
        };
        let mut attempt = 1;
        loop {
            let has_logged_in = match self.log_in(attempt > 1).await {
                Err(status) if credentials.is_patient => return Err(status),
                login => login.is_ok(),
            };
            match self.exchange(path, self.token(), stream::iter(requests.clone()).boxed()).await {
                Err(status)
                    if credentials.on_error(status.message()) && has_logged_in && attempt < ATTEMPTS_MAX =>
                {
                    attempt += 1
                }
                result => return result,
            }
        }
    }

    fn token(&self) -> Option<String> {
        self.credentials.as_ref()?.token()
    }

    /// Does nothing unless the credentials ask for a login.
    async fn log_in(&self, is_repeated: bool) -> Result<(), Status> {
        let Some(credentials) = &self.credentials else { return Ok(()) };
        let Some(login) = credentials.login(is_repeated) else { return Ok(()) };
        let channel = Self { timeout: (!credentials.is_patient).then_some(LOGIN_TIMEOUT), ..self.clone() };
        match channel.exchange(AUTHENTICATE, None, stream::iter([login.encode_to_vec()]).boxed()).await {
            Ok(responses) => credentials.on_login(Some(responses.only().await?)),
            Err(status) if status.message() == NOT_ENABLED => credentials.on_login(None),
            Err(status) => return Err(status),
        }
        Ok(())
    }

    async fn exchange(
        &self,
        path: &str,
        token: Option<String>,
        requests: BoxStream<'static, Vec<u8>>,
    ) -> Result<Responses, Status> {
        let Self { timeout, require_leader, patience, .. } = *self;
        let mut rng = self.rng.clone();
        emit(Effect::Call(CallEvent::Began {
            path: path.into(),
            token: token.clone(),
            timeout,
            require_leader,
        }));
        let mut request = http::Request::post(path).header("content-type", "application/grpc");
        let timeout = self.timeout.map(|timeout| {
            let units = [("n", 1), ("u", 1_000), ("m", MILLISECOND)];
            // The number has at most eight digits.
            let (unit, nanos) = *rng.pick(&units[usize::from(timeout >= 100 * MILLISECOND)..]);
            ("grpc-timeout", format!("{}{unit}", timeout.div_ceil(nanos)))
        });
        let leader = self.require_leader.then(|| ("hasleader", "true".to_owned()));
        for (name, value) in [timeout, leader, token.map(|token| ("token", token))].into_iter().flatten() {
            request = request.header(name, value);
        }
        let requests =
            requests.inspect(|message| emit(Effect::Call(CallEvent::Sent(message.clone().into()))));
        // As in HTTP/2, a frame may have several messages, or a part of one.
        let frames = requests.ready_chunks(JOINED_MAX).flat_map(move |messages| {
            let prefix = |message: &[u8]| (message.len() as u64).to_be_bytes()[8 - PREFIX_BYTES..].to_vec();
            let mut bytes: Bytes = messages
                .into_iter()
                .flat_map(|message| [prefix(&message), message])
                .collect::<Vec<_>>()
                .concat()
                .into();
            let mut frames = Vec::new();
            while !bytes.is_empty() {
                let length = if rng.permille(600) {
                    bytes.len()
                } else {
                    rng.long_tail(1, bytes.len() as u64) as usize
                };
                frames.push(Ok::<_, Status>(Frame::data(bytes.split_to(length))));
            }
            stream::iter(frames).enumerate().then(|(place, frame)| async move {
                // So the handler also has to wait for the rest of a message.
                if place % 2 == 1 {
                    let mut has_waited = false;
                    poll_fn(|context| {
                        if std::mem::replace(&mut has_waited, true) {
                            return Poll::Ready(());
                        }
                        context.waker().wake_by_ref();
                        Poll::Pending
                    })
                    .await;
                }
                frame
            })
        });
        let request = request.body(Body::new(StreamBody::new(frames))).expect("the headers are valid");
        let response = self.routes.clone().serve(request, Some(self.connection.clone())).await;
        match Status::from_header_map(response.headers()) {
            Some(status) => Err(failed(status)),
            None => Ok(Responses {
                body: response.into_body(),
                unread: BytesMut::new(),
                credentials: self.credentials.clone(),
                patience: require_leader.then_some(patience),
            }),
        }
    }
}

#[derive(Debug)]
pub struct Responses {
    body: ResponseBody,
    unread: BytesMut,
    credentials: Option<Credentials>,
    patience: Option<Nanos>,
}

impl Responses {
    /// Reads the response of an RPC that has only one.
    pub async fn only(mut self) -> Result<Bytes, Status> {
        let mut messages = Vec::new();
        while let Some(more) = self.read().await? {
            messages.extend(more);
        }
        Ok(messages.pop().expect("a successful call has a response"))
    }

    /// Reads a frame, and returns the messages that it completes. `None`: the call has succeeded.
    pub async fn read(&mut self) -> Result<Option<Vec<Bytes>>, Status> {
        let frame = match select(BodyExt::frame(&mut self.body), pin!(keep_waiting(self.patience))).await {
            Either::Left((frame, _)) => frame.expect("trailers end a response").map_err(failed)?,
            Either::Right((never, _)) => match never {},
        };
        if let Some(status) = frame.trailers_ref().and_then(Status::from_header_map) {
            let is_ok = status.code() == Code::Ok;
            if let Some(credentials) = &self.credentials {
                credentials.on_error(status.message());
            }
            assert!(!is_ok || self.unread.is_empty(), "a response differs from its announced size");
            return if is_ok { Ok(None) } else { Err(failed(status)) };
        }
        self.unread.extend_from_slice(frame.data_ref().expect("trailers have a status"));
        let mut messages = Vec::new();
        while let Some(length) = self.unread.get(1..PREFIX_BYTES).map(|mut bytes| bytes.get_u32() as usize)
            && self.unread.len() >= PREFIX_BYTES + length
        {
            self.unread.advance(PREFIX_BYTES);
            messages.push(self.unread.split_to(length).freeze());
        }
        messages.iter().for_each(|message| emit(Effect::Call(CallEvent::Received(message.clone()))));
        Ok(Some(messages))
    }
}

pub fn decode<M: Message + Default>(message: Bytes) -> M {
    M::decode(message).expect("a member sends valid protobuf")
}

fn failed(status: Status) -> Status {
    emit(Effect::Call(CallEvent::Failed { code: status.code(), text: status.message().into() }));
    status
}

async fn keep_waiting(patience: Option<Nanos>) -> Infallible {
    let Some(patience) = patience else { return std::future::pending().await };
    for pauses in 1.. {
        sleep(patience).await;
        emit(Effect::Call(CallEvent::Waiting(pauses * patience)));
    }
    unreachable!("a run ends earlier")
}

/// Passes the header to the checks. It is the first field of each response.
pub fn check_header(message: &Bytes) {
    emit(Effect::Call(CallEvent::Header(decode::<CompactionResponse>(message.clone()).header)));
}

/// Unless the condition holds, reports the rest of a sentence about the call.
pub fn require(holds: bool, text: impl FnOnce() -> String) {
    if !holds {
        emit(Effect::Call(CallEvent::Wrong(text())));
    }
}
