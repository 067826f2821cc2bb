//! The client's side of gRPC. It passes headers and bodies to the routes of `web`, without HTTP/2.

use crate::clients::effect::{Effect, emit};
use crate::clients::logins::{AUTHENTICATE, Credentials, NOT_ENABLED};
use crate::engine::clock::{MILLISECOND, Nanos};
use bytes::{Buf as _, Bytes, BytesMut};
use futures::stream::{self, BoxStream, StreamExt as _};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use prost::Message;
use quorate_web::{Connection, ResponseBody, Routes};
use tonic::{Code, Status, body::Body};

/// A flag and a length precede each message.
const PREFIX_BYTES: usize = 5;

/// Root sends a request at most this often, with a login before each repetition.
const ATTEMPTS_MAX: u32 = 4;
/// After this time, an impatient client sends its request without a new token.
const LOGIN_TIMEOUT: Nanos = 300 * MILLISECOND;

/// A step of an RPC, as its client sees it.
#[derive(Debug)]
pub enum RpcStep {
    Opened { path: String, token: Option<String> },
    /// The member has read this request.
    Sent(Bytes),
    Received(Bytes),
    Failed { code: Code, text: String },
}

#[derive(Clone, Debug)]
pub struct Channel {
    pub routes: Routes,
    pub connection: Connection,
    /// Only a channel with credentials emits the steps of its RPCs.
    pub credentials: Option<Credentials>,
    pub timeout: Option<Nanos>,
    pub require_leader: bool,
}

impl Channel {
    pub async fn open(self, path: &str, requests: BoxStream<'static, Vec<u8>>) -> Result<Responses, Status> {
        let _ = self.log_in(false).await;
        self.exchange(path, self.token(), requests).await
    }

    pub async fn send(self, path: &str, request: Vec<u8>) -> Result<Responses, Status> {
        let Some(credentials) = &self.credentials else {
            return self.open(path, stream::iter([request]).boxed()).await;
        };
        let mut attempt = 1;
        loop {
            let has_logged_in = match self.log_in(attempt > 1).await {
                Err(status) if credentials.is_patient => return Err(status),
                login => login.is_ok(),
            };
            match self.exchange(path, self.token(), stream::iter([request.clone()]).boxed()).await {
                Err(status) if credentials.on_error(status.message()) && has_logged_in && attempt < ATTEMPTS_MAX => {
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
        let emits = self.credentials.is_some();
        if emits {
            emit(Effect::Rpc(RpcStep::Opened { path: path.into(), token: token.clone() }));
        }
        let mut request = http::Request::post(path).header("content-type", "application/grpc");
        let timeout = self.timeout.map(|timeout| ("grpc-timeout", format!("{}u", timeout.div_ceil(1_000))));
        let leader = self.require_leader.then(|| ("hasleader", "true".to_owned()));
        for (name, value) in [timeout, leader, token.map(|token| ("token", token))].into_iter().flatten()
        {
            request = request.header(name, value);
        }
        let frames = requests.map(move |message| {
            if emits {
                emit(Effect::Rpc(RpcStep::Sent(message.clone().into())));
            }
            let prefix = (message.len() as u64).to_be_bytes();
            Ok::<_, Status>(Frame::data(Bytes::from([&prefix[8 - PREFIX_BYTES..], &message[..]].concat())))
        });
        let request = request.body(Body::new(StreamBody::new(frames))).expect("the headers are valid");
        let response = self.routes.clone().serve(request, Some(self.connection.clone())).await;
        let status = Status::from_header_map(response.headers());
        let credentials = self.credentials.clone();
        let responses = Responses { body: response.into_body(), unread: BytesMut::new(), credentials };
        match status {
            Some(status) => Err(responses.fail(status)),
            None => Ok(responses),
        }
    }
}

#[derive(Debug)]
pub struct Responses {
    body: ResponseBody,
    unread: BytesMut,
    credentials: Option<Credentials>,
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

    fn fail(&self, status: Status) -> Status {
        if let Some(credentials) = &self.credentials {
            credentials.on_error(status.message());
            emit(Effect::Rpc(RpcStep::Failed { code: status.code(), text: status.message().into() }));
        }
        status
    }

    /// Reads a frame, and returns the messages that it completes. `None`: the call has succeeded.
    pub async fn read(&mut self) -> Result<Option<Vec<Bytes>>, Status> {
        let frame = BodyExt::frame(&mut self.body).await.expect("trailers end a response");
        let frame = frame.map_err(|status| self.fail(status))?;
        if let Some(status) = frame.trailers_ref().and_then(Status::from_header_map) {
            let is_ok = status.code() == Code::Ok;
            assert!(!is_ok || self.unread.is_empty(), "a response differs from its announced size");
            return if is_ok { Ok(None) } else { Err(self.fail(status)) };
        }
        self.unread.extend_from_slice(frame.data_ref().expect("trailers have a status"));
        let mut messages = Vec::new();
        while let Some(length) = self.unread.get(1..PREFIX_BYTES).map(|mut bytes| bytes.get_u32() as usize)
            && self.unread.len() >= PREFIX_BYTES + length
        {
            self.unread.advance(PREFIX_BYTES);
            messages.push(self.unread.split_to(length).freeze());
        }
        if self.credentials.is_some() {
            messages.iter().for_each(|message| emit(Effect::Rpc(RpcStep::Received(message.clone()))));
        }
        Ok(Some(messages))
    }
}

pub fn decode<M: Message + Default>(message: Bytes) -> M {
    M::decode(message).expect("a member sends valid protobuf")
}
