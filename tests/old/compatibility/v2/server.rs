//! A v2 server, and its responses without random parts.

use super::draw::Request;
use crate::harness::{process::Cluster, programs, server::TestServer};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use std::{
    cell::Cell,
    collections::BTreeMap,
    error::Error,
    fmt::Write as _,
    io::{Read as _, Write as _},
    net::TcpStream,
    process::{Command, Stdio},
    time::Duration,
};
use ureq::http;

/// Time limit of a response.
const RESPONSE_LIMIT: Duration = Duration::from_secs(10);
/// The compared response headers.
const HEADERS: [&str; 4] = ["content-type", "x-content-type-options", "allow", "x-etcd-index"];

#[derive(Debug)]
pub struct V2Server {
    server: TestServer,
    /// URL of the root directory.
    keys: String,
    /// Number of responses, and how many of them were errors.
    pub responses: Cell<[usize; 2]>,
}

impl V2Server {
    /// Starts a cluster with a single member and waits until it is ready.
    pub fn start(mut cluster: Cluster) -> Result<Self, Box<dyn Error>> {
        cluster.members[0].start()?;
        cluster.members[0].wait_ready()?;
        let server = TestServer::new(cluster, RESPONSE_LIMIT)?;
        let keys = format!("http://{}/v2/keys", server.address);
        Ok(Self { server, keys, responses: Cell::default() })
    }

    /// Index of the last change.
    pub fn index(&self) -> Result<u64, Box<dyn Error>> {
        let response = self.server.agent.get(&self.keys).call()?;
        let index = response.headers().get("x-etcd-index").ok_or("a response has no index")?;
        Ok(index.to_str()?.parse()?)
    }

    /// The text of `/metrics`.
    pub fn metrics(&self) -> Result<String, Box<dyn Error>> {
        Ok(self.server.get_page("/metrics")?.1)
    }

    /// Runs etcdctl 3.4 with the v2 API; returns its exit code and output.
    pub fn etcdctl(&self, arguments: &str) -> Result<String, Box<dyn Error>> {
        let endpoint = format!("http://{}", self.server.address);
        let mut command = Command::new(programs::etcdctl_v2()?);
        command.env("ETCDCTL_API", "2").args(["--endpoints", &endpoint]).args(arguments.split(' '));
        let output = command.stdin(Stdio::null()).output()?;
        let texts = [&output.stdout, &output.stderr].map(|text| String::from_utf8_lossy(text));
        Ok(format!("{} {}", output.status, texts.concat().trim_end()))
    }

    /// `start` is the index that `@0` stands for.
    pub fn send(&self, request: &Request, start: u64) -> Result<String, Box<dyn Error>> {
        let components = request.path.split('/').map(|component| encoded(&numbered(component, start, 20)));
        let path = components.collect::<Vec<_>>().join("/");
        let pairs = |parameters: &[(&str, String)]| {
            let pair =
                |(name, value): &(&str, String)| format!("{name}={}", encoded(&numbered(value, start, 0)));
            parameters.iter().map(pair).collect::<Vec<_>>().join("&")
        };
        let wait = request
            .waits_from
            .map_or_else(String::new, |index| format!("wait=true&waitIndex={}&", start + index));
        let url = format!("{}{path}?{wait}{}", self.keys, pairs(&request.query));
        let built = http::Request::builder().method(request.method).uri(url);
        let mut response = if request.form.is_empty() {
            self.server.agent.run(built.body(())?)?
        } else {
            self.server.agent.run(
                built
                    .header("content-type", "application/x-www-form-urlencoded")
                    .body(pairs(&request.form))?,
            )?
        };
        let [responses, errors] = self.responses.get();
        self.responses.set([responses + 1, errors + usize::from(!response.status().is_success())]);
        let mut text = response.status().as_u16().to_string();
        for name in HEADERS {
            if let Some(value) = response.headers().get(name) {
                write!(text, " {}", value.to_str()?)?;
            }
        }
        let body = response.body_mut().read_to_string()?;
        Ok(format!("{text} | {}", normalised(&body, request.is_sorted())))
    }

    /// Sends raw bytes of a request with `Connection: close`; returns the response in the format of
    /// [`Self::send`].
    pub fn send_raw(&self, request: &[u8]) -> Result<String, Box<dyn Error>> {
        let mut stream = TcpStream::connect(&self.server.address)?;
        stream.set_read_timeout(Some(RESPONSE_LIMIT))?;
        // The server may reject a request before receiving all of it.
        let sent = stream.write_all(request);
        let mut response = Vec::new();
        if let Err(error) = stream.read_to_end(&mut response).and(sent)
            && response.is_empty()
        {
            return Err(error.into());
        }
        let response = String::from_utf8_lossy(&response);
        let (head, body) =
            response.split_once("\r\n\r\n").ok_or_else(|| format!("not an HTTP response: {response}"))?;
        let mut lines = head.split("\r\n");
        let mut text = lines.next().and_then(|line| line.split(' ').nth(1)).unwrap_or_default().to_owned();
        let headers: BTreeMap<_, _> = lines
            .filter_map(|line| line.split_once(": "))
            .map(|(name, value)| (name.to_lowercase(), value))
            .collect();
        for value in HEADERS.iter().filter_map(|name| headers.get(*name)) {
            write!(text, " {value}")?;
        }
        Ok(format!("{text} | {}", normalised(body, true)))
    }
}

/// The raw bytes of a request with `Connection: close`.
pub fn message(request: &str, headers: &[(&str, &str)], body: &[u8]) -> Vec<u8> {
    let mut head = format!("{request} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n");
    headers.iter().for_each(|(name, value)| head += &format!("{name}: {value}\r\n"));
    if !headers.is_empty() {
        head += &format!("Content-Length: {}\r\n", body.len());
    }
    [head.as_bytes(), b"\r\n", body].concat()
}

/// Hides random parts of a JSON body; returns other bodies unchanged.
fn normalised(body: &str, is_sorted: bool) -> String {
    let Ok(mut value) = serde_json::from_str::<Value>(body) else { return body.to_owned() };
    normalise(&mut value, is_sorted);
    value.to_string()
}

fn encoded(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

/// Replaces `@` and a number by the index, padded to at least `digits` digits.
fn numbered(text: &str, start: u64, digits: usize) -> String {
    let after = text.strip_prefix('@').and_then(|after| after.parse::<u64>().ok());
    after.map_or_else(|| text.to_owned(), |after| format!("{:0digits$}", start + after))
}

/// Hides expiration times, rounds TTLs, and sorts nodes unless the request asked for sorted ones.
fn normalise(value: &mut Value, is_sorted: bool) {
    match value {
        Value::Object(fields) => {
            if let Some(expiration) = fields.get_mut("expiration") {
                *expiration = "some time".into();
            }
            if let Some(ttl) = fields.get_mut("ttl") {
                *ttl = ttl.as_u64().map(|seconds| seconds.next_multiple_of(1_000)).into();
            }
            fields.values_mut().for_each(|value| normalise(value, is_sorted));
        }
        Value::Array(nodes) => {
            nodes.iter_mut().for_each(|node| normalise(node, is_sorted));
            if !is_sorted {
                nodes.sort_by_key(|node| node["key"].as_str().map(str::to_owned));
            }
        }
        _ => {}
    }
}
