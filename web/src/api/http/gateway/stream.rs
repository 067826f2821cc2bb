//! Handlers for RPCs with streams: a body of several JSON values, and a response with one line for each
//! message.

use crate::{
    api::http::{
        gateway::handler::{call, error_response, resource},
        request_body::{BUFFERED_BYTES, Body},
    },
    api_error::{ApiError, http_status},
    backend::Backend,
    limits::{Limits, connection::Connection},
    proto::json::Json,
    service::{Call, Service},
};
use actix_web::{HttpRequest, HttpResponse, http::header::ContentType, web::Payload};
use bytes::{Buf as _, Bytes, BytesMut};
use futures::{StreamExt as _, TryStreamExt as _, stream::BoxStream};
use prost::Name;
use serde::Serialize;
use serde_json::{Deserializer, json};
use std::{pin::Pin, sync::Arc};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

/// Requests of one stream that are parsed before the service takes them.
pub(crate) const REQUESTS_AHEAD: usize = 16;

/// Responses of a stream, which ends after the first error.
pub(super) type Responses<A> = BoxStream<'static, Result<A, Status>>;

/// A response with one line for each message.
pub(super) fn lines<A: Serialize + 'static>(responses: Responses<A>) -> HttpResponse {
    streaming(responses.map_ok(line).boxed())
}

/// A response from lines, or pieces of lines.
fn streaming(pieces: Responses<Bytes>) -> HttpResponse {
    HttpResponse::Ok()
        .content_type(ContentType::json())
        .streaming(pieces.map(|piece| Ok::<_, actix_web::Error>(piece.unwrap_or_else(error_line))))
}

/// As [`streaming`]. As in etcd, the headers are sent with the first line, and have the status of its error.
async fn lines_with_status(responses: Responses<Bytes>) -> HttpResponse {
    let mut responses = responses.peekable();
    let first = Pin::new(&mut responses).peek().await;
    let error = first.and_then(|first| first.as_ref().err()).map(|status| http_status(status.code()));
    let mut response = streaming(responses.boxed());
    if let Some(error) = error {
        *response.status_mut() = error;
    }
    response
}

/// A resource for an RPC with a stream of requests and a stream of responses. `serve` returns their lines.
pub(super) fn stream_rpc<B, Q>(
    path: &str,
    service: &Service<B>,
    serve: impl Fn(&Service<B>, ReceiverStream<Result<Q, Status>>, &Call) -> Result<Responses<Bytes>, ApiError>
    + Clone
    + 'static,
) -> actix_web::Resource
where
    B: Backend,
    Q: Name + Default + 'static,
{
    let service = service.clone();
    let server = service.server.clone();
    resource(path, &server, false, move |request: HttpRequest, payload: Payload| {
        let server = service.server.clone();
        let responses = call(&service, &request).and_then(|call| {
            let (sender, receiver) = mpsc::channel(REQUESTS_AHEAD);
            let responses = serve(&service, ReceiverStream::new(receiver), &call)?
                .take_until(call.disconnected())
                .boxed();
            // This task ends with the body, or when the stream drops the receiver.
            actix_web::rt::spawn(read_requests(
                payload,
                Arc::clone(service.server.limits()),
                request.clone(),
                sender,
            ));
            Ok(responses)
        });
        async move {
            match responses {
                Ok(responses) => lines_with_status(responses).await,
                Err(error) => error_response(&server.counted(error, request.conn_data())),
            }
        }
    })
}

pub(super) fn line<A: Serialize>(response: A) -> Bytes {
    json_between(br#"{"result":"#, &response, b"}\n")
}

fn json_between(before: &[u8], message: &impl Serialize, after: &[u8]) -> Bytes {
    let mut text = before.to_vec();
    serde_json::to_writer(&mut text, message).expect("the member sends only known values of enums");
    text.extend_from_slice(after);
    text.into()
}

/// Clients read the code of an error from different fields, so the line has all of them.
fn error_line(status: Status) -> Bytes {
    let http = http_status(status.code());
    let name = http.canonical_reason().unwrap_or_default();
    let code = i32::from(status.code());
    let error = json!({
        "code": code, "grpc_code": code, "http_code": http.as_u16(), "http_status": name,
        "message": status.message()
    });
    json_between(br#"{"error":"#, &error, b"}\n")
}

async fn read_requests<Q: Name + Default>(
    payload: Payload,
    limits: Arc<Limits>,
    request: HttpRequest,
    sender: mpsc::Sender<Result<Q, Status>>,
) {
    let mut body = Body::new(&request, payload, &limits);
    let mut nesting = Nesting::default();
    let client = request.conn_data().map(Connection::client_id);
    let mut queued_bytes = 0;
    loop {
        let known = body.bytes.len();
        let more = tokio::select! {
            more = body.read_more() => more,
            () = sender.closed() => return,
        };
        let (has_more, mut failed) = match more {
            Ok(has_more) => (has_more, None),
            // The client has disconnected, which ends the stream, too.
            Err(ApiError::BadJson(_)) => return,
            Err(error) => (false, Some(error)),
        };
        // Incomplete values are not parsed again for each received byte.
        let mut is_ready = nesting.ends_value(&body.bytes[known..]) || !has_more;
        while is_ready {
            queued_bytes += body.bytes.len();
            let requests = match failed.take() {
                Some(error) => vec![Err(error)],
                None => take_requests(&mut body.bytes, !has_more),
            };
            queued_bytes -= body.bytes.len();
            is_ready = !requests.is_empty();
            for request in requests {
                let is_last =
                    request.as_ref().inspect_err(|error| limits.rejections.add_error(error, client)).is_err();
                if sender.send(request.map_err(Status::from)).await.is_err() || is_last {
                    return;
                }
            }
            // Only the body counts, so large requests must have left the queue before it goes on.
            if queued_bytes > BUFFERED_BYTES {
                drop(sender.reserve_many(REQUESTS_AHEAD).await);
                queued_bytes = 0;
            }
        }
        if !has_more {
            return;
        }
        // Whitespace between values must not count as a partly received request.
        if body.bytes.iter().all(u8::is_ascii_whitespace) {
            body.bytes.clear();
        }
    }
}

/// Nesting depth at the end of the received part of a JSON value.
#[derive(Debug, Default)]
struct Nesting {
    depth: usize,
    in_string: bool,
    is_escaped: bool,
}

impl Nesting {
    /// Whether a value ends in `received`, or an invalid one begins.
    fn ends_value(&mut self, received: &[u8]) -> bool {
        let mut ends = false;
        for byte in received {
            if self.in_string {
                self.in_string = self.is_escaped || *byte != b'"';
                self.is_escaped = !self.is_escaped && *byte == b'\\';
                continue;
            }
            match byte {
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => self.depth = self.depth.saturating_sub(1),
                b'"' => self.in_string = true,
                _ => {}
            }
            ends |= self.depth == 0 && !byte.is_ascii_whitespace();
        }
        ends
    }
}

/// Removes complete values from the front of `body` and parses them, at most [`REQUESTS_AHEAD`] because
/// messages take much more memory than short JSON values. The last one may be an error: an invalid value, or
/// an incomplete one at the end of the body.
fn take_requests<Q: Name + Default>(body: &mut BytesMut, has_ended: bool) -> Vec<Result<Q, ApiError>> {
    let mut values = Deserializer::from_slice(body).into_iter();
    let mut requests = Vec::new();
    let mut parsed_bytes = 0;
    while requests.len() < REQUESTS_AHEAD
        && let Some(request) = values.next()
    {
        match request {
            Ok(Json(request)) => requests.push(Ok(request)),
            Err(error) if error.is_eof() && !has_ended => break,
            Err(error) => {
                requests.push(Err(ApiError::BadJson(error.to_string())));
                break;
            }
        }
        parsed_bytes = values.byte_offset();
    }
    body.advance(parsed_bytes);
    requests
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::etcdserverpb as pb;

    #[test]
    fn small_requests_are_parsed_a_few_at_a_time() {
        let mut body = BytesMut::from("{}".repeat(2 * REQUESTS_AHEAD + 3).as_str());
        let mut parse = || take_requests::<pb::WatchRequest>(&mut body, false).len();
        assert_eq!([parse(), parse(), parse(), parse()], [REQUESTS_AHEAD, REQUESTS_AHEAD, 3, 0]);
    }
}
