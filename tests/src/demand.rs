//! Demanding requests over gRPC or JSON, from clients that may read slowly or leave early.

use crate::{load, message, prelude::*};
use bytes::Bytes;
use h2::client::SendRequest;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::{sleep, timeout},
};
use tonic::codegen::http::Request;

const WINDOW_BYTES: u32 = 1 << 20;

/// A request in both encodings, and the behaviour of its client.
#[derive(Clone, Debug)]
pub struct Demand {
    /// A method of the service KV.
    pub method: &'static str,
    protobuf: Bytes,
    json: Bytes,
    pub is_json: bool,
    /// `None`: as fast as possible.
    pub bytes_per_s: Option<u32>,
    /// Then the client leaves.
    pub limit: Duration,
    /// Whether the server learns the limit.
    pub has_deadline: bool,
}

impl Demand {
    pub fn new(method: &'static str, request: &(impl prost::Message + serde::Serialize)) -> Self {
        let length = (request.encoded_len() as u32).to_be_bytes();
        let protobuf = [&[0], &length[..], &request.encode_to_vec()].concat().into();
        let json = serde_json::to_vec(request).expect("a request has a JSON form").into();
        Self {
            method,
            protobuf,
            json,
            is_json: false,
            bytes_per_s: None,
            limit: PATIENCE,
            has_deadline: false,
        }
    }

    /// Lists the keys below `folder/`.
    pub fn list(folder: &str, options: RangeRequest) -> Self {
        let (key, range_end) = (format!("{folder}/").into(), format!("{folder}0").into());
        Self::new("Range", &RangeRequest { key, range_end, ..options })
    }

    pub fn put(key: &str, bytes: usize) -> Self {
        Self::new("Put", &PutRequest { value: load::value(0, bytes), ..message::put(key, "") })
    }

    /// A txn with `op` as often as the product of `counts`, which has one number for each level of nesting.
    pub fn nested(op: RequestOp, counts: &[usize]) -> Self {
        let nest = |op, count: &usize| message::op(message::all(vec![op; *count]));
        Self::new("Txn", &message::all(vec![counts[1..].iter().fold(op, nest); counts[0]]))
    }

    pub fn as_json(&self) -> Self {
        Self { is_json: true, ..self.clone() }
    }

    pub fn read_at(&self, bytes_per_s: u32) -> Self {
        Self { bytes_per_s: Some(bytes_per_s), ..self.clone() }
    }

    pub fn leaving_after(&self, limit: Duration, has_deadline: bool) -> Self {
        Self { limit, has_deadline, ..self.clone() }
    }

    async fn take_time_for(&self, bytes: usize) {
        if let Some(rate) = self.bytes_per_s {
            sleep(Duration::from_secs(bytes as u64) / rate).await;
        }
    }
}

/// Writes `count` random values below `folder/`.
pub async fn fill(client: &Client, folder: &str, count: usize, bytes: usize) -> Result<()> {
    let batch = (1_000_000 / bytes).clamp(1, 100);
    let put = |number| PutRequest {
        value: load::value(number, bytes),
        ..message::put(&format!("{folder}/{number}"), "")
    };
    for first in (0..count).step_by(batch) {
        client
            .txn(message::all(
                (first..count.min(first + batch)).map(put).map(message::op).collect::<Vec<_>>(),
            ))
            .await?;
    }
    Ok(())
}

/// One gRPC connection. Each JSON request has a connection of its own.
#[derive(Debug)]
pub struct Sender {
    address: String,
    /// Empty without a login.
    token: String,
    grpc: SendRequest<Bytes>,
}

impl Sender {
    pub async fn open(address: &str, token: &str) -> Result<Self> {
        let (mut builder, socket) = (h2::client::Builder::new(), TcpStream::connect(address).await?);
        socket.set_nodelay(true)?;
        builder.initial_window_size(WINDOW_BYTES).initial_connection_window_size(1 << 30);
        // Otherwise late frames of calls that were left would end the connection.
        builder.max_concurrent_reset_streams(usize::MAX).reset_stream_duration(PATIENCE);
        let (grpc, connection) = builder.handshake(socket).await?;
        tokio::spawn(connection);
        Ok(Self { address: address.into(), token: token.into(), grpc })
    }

    /// Succeeds if the whole response arrives within the limit.
    pub async fn send(&self, demand: &Demand) -> Result<()> {
        let deadline =
            demand.has_deadline.then(|| ("grpc-timeout", format!("{}m", demand.limit.as_millis())));
        let token = (!self.token.is_empty()).then(|| ("authorization", self.token.clone()));
        let headers = deadline.into_iter().chain(token).collect();
        match demand.is_json {
            true => timeout(demand.limit, self.send_json(demand, headers)).await?,
            false => timeout(demand.limit, self.send_grpc(demand, headers)).await?,
        }
    }

    async fn send_grpc(&self, demand: &Demand, headers: Vec<(&str, String)>) -> Result<()> {
        let head = Request::post(format!("http://{}/etcdserverpb.KV/{}", self.address, demand.method));
        let head = headers.into_iter().fold(head, |head, (name, value)| head.header(name, value));
        let head = head.header("content-type", "application/grpc").body(())?;
        let (response, mut request) = self.grpc.clone().ready().await?.send_request(head, false)?;
        request.send_data(demand.protobuf.clone(), true)?;
        let (head, mut body) = response.await?.into_parts();
        while let Some(data) = body.data().await.transpose()? {
            demand.take_time_for(data.len()).await;
            body.flow_control().release_capacity(data.len())?;
        }
        let end = body.trailers().await?.unwrap_or(head.headers);
        ensure!(end.get("grpc-status").is_some_and(|code| code == "0"), "{end:?}");
        Ok(())
    }

    async fn send_json(&self, demand: &Demand, headers: Vec<(&str, String)>) -> Result<()> {
        let (path, length) = (demand.method.to_lowercase(), demand.json.len());
        let mut head = format!("POST /v3/kv/{path} HTTP/1.1\r\nhost: test\r\ncontent-length: {length}\r\n");
        head.extend(headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")));
        let mut socket = TcpStream::connect(&self.address).await?;
        socket.write_all(&[head.as_bytes(), b"connection: close\r\n\r\n", &demand.json].concat()).await?;
        let (mut buffer, mut start, mut end) = (vec![0; 64 << 10], None, Vec::new());
        while let read @ 1.. = socket.read(&mut buffer).await? {
            start.get_or_insert_with(|| String::from_utf8_lossy(&buffer[..read.min(600)]).into_owned());
            end = [&end[end.len().saturating_sub(8)..], &buffer[read.saturating_sub(8)..read]].concat();
            demand.take_time_for(read).await;
        }
        let start = start.unwrap_or_default();
        ensure!(start.starts_with("HTTP/1.1 200"), "{start}");
        let last: &[u8] = if start.contains("chunked") { b"\r\n0\r\n\r\n" } else { b"}" };
        ensure!(end.ends_with(last), "the response is incomplete");
        Ok(())
    }
}
