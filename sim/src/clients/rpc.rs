//! The client's side of gRPC. It passes headers and bodies to the routes of `web`, without HTTP/2.

use crate::engine::clock::Nanos;
use bytes::{Buf as _, Bytes, BytesMut};
use futures::stream::{self, BoxStream, StreamExt as _};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use prost::Message;
use quorate_web::{Connection, ResponseBody, Routes};
use tonic::{Code, Status, body::Body};

/// A flag and a length precede each message.
const PREFIX_BYTES: usize = 5;

#[derive(Debug)]
pub struct Channel {
    pub routes: Routes,
    pub connection: Connection,
    pub token: Option<String>,
    pub timeout: Option<Nanos>,
    pub require_leader: bool,
}

impl Channel {
    pub async fn open(self, path: &str, requests: BoxStream<'static, Vec<u8>>) -> Result<Responses, Status> {
        let mut request = http::Request::post(path).header("content-type", "application/grpc");
        let timeout = self.timeout.map(|timeout| ("grpc-timeout", format!("{}u", timeout.div_ceil(1_000))));
        let leader = self.require_leader.then(|| ("hasleader", "true".to_owned()));
        for (name, value) in [timeout, leader, self.token.map(|token| ("token", token))].into_iter().flatten()
        {
            request = request.header(name, value);
        }
        let frames = requests.map(|message| {
            let prefix = (message.len() as u64).to_be_bytes();
            Ok::<_, Status>(Frame::data(Bytes::from([&prefix[8 - PREFIX_BYTES..], &message[..]].concat())))
        });
        let request = request.body(Body::new(StreamBody::new(frames))).expect("the headers are valid");
        let response = self.routes.serve(request, Some(self.connection)).await;
        match Status::from_header_map(response.headers()) {
            Some(status) => Err(status),
            None => Ok(Responses { body: response.into_body(), unread: BytesMut::new() }),
        }
    }

    pub async fn send(self, path: &str, request: Vec<u8>) -> Result<Responses, Status> {
        self.open(path, stream::iter([request]).boxed()).await
    }
}

#[derive(Debug)]
pub struct Responses {
    body: ResponseBody,
    unread: BytesMut,
}

impl Responses {
    /// Reads a frame, and returns the messages that it completes. `None`: the call has succeeded.
    pub async fn read(&mut self) -> Result<Option<Vec<Bytes>>, Status> {
        let frame = BodyExt::frame(&mut self.body).await.expect("trailers end a response")?;
        if let Some(status) = frame.trailers_ref().and_then(Status::from_header_map) {
            let is_ok = status.code() == Code::Ok;
            assert!(!is_ok || self.unread.is_empty(), "a response differs from its announced size");
            return if is_ok { Ok(None) } else { Err(status) };
        }
        self.unread.extend_from_slice(frame.data_ref().expect("trailers have a status"));
        let mut messages = Vec::new();
        while let Some(length) = self.unread.get(1..PREFIX_BYTES).map(|mut bytes| bytes.get_u32() as usize)
            && self.unread.len() >= PREFIX_BYTES + length
        {
            self.unread.advance(PREFIX_BYTES);
            messages.push(self.unread.split_to(length).freeze());
        }
        Ok(Some(messages))
    }
}

pub fn decode<M: Message + Default>(message: Bytes) -> M {
    M::decode(message).expect("a member sends valid protobuf")
}
