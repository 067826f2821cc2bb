//! Sends v2 requests, and returns their responses without random parts.

use super::draw::Request;
use harness::prelude::*;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use std::{
    collections::BTreeMap,
    fmt::Write as _,
    io::{Read as _, Write as _},
    net::TcpStream,
};
use ureq::http;

pub const FORM: &str = "application/x-www-form-urlencoded";
pub const JSON: &str = "application/json";
/// The compared response headers.
const HEADERS: [&str; 4] = ["content-type", "x-content-type-options", "allow", "x-etcd-index"];

/// Index of the last change.
pub fn index(client: &Client) -> Result<u64> {
    let response = client.agent.get(format!("http://{client}/v2/keys")).call()?;
    Ok(response.headers().get("x-etcd-index").context("a response has no index")?.to_str()?.parse()?)
}

/// Returns the status, the compared headers and the body. `start` is the index that `@0` stands for.
pub fn send(client: &Client, request: &Request, start: u64) -> Result<String> {
    let components = request.path.split('/').map(|component| encoded(&numbered(component, start, 20)));
    let path = components.collect::<Vec<_>>().join("/");
    let pairs = |parameters: &[(&str, String)]| {
        let pair = |(name, value): &(&str, String)| format!("{name}={}", encoded(&numbered(value, start, 0)));
        parameters.iter().map(pair).collect::<Vec<_>>().join("&")
    };
    let wait = request
        .waits_from
        .map_or_else(String::new, |index| format!("wait=true&waitIndex={}&", start + index));
    let url = format!("http://{client}/v2/keys{path}?{wait}{}", pairs(&request.query));
    let built = http::Request::builder().method(request.method).uri(url);
    let mut response = if request.form.is_empty() {
        client.agent.run(built.body(())?)?
    } else {
        client.agent.run(built.header("content-type", FORM).body(pairs(&request.form))?)?
    };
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
/// [`send`].
pub fn send_raw(client: &Client, request: &[u8]) -> Result<String> {
    let mut stream = TcpStream::connect(&client.address)?;
    stream.set_read_timeout(Some(PATIENCE))?;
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
        response.split_once("\r\n\r\n").with_context(|| format!("not an HTTP response: {response}"))?;
    let mut lines = head.split("\r\n");
    let mut text = lines.next().and_then(|line| line.split(' ').nth(1)).unwrap_or_default().to_owned();
    let headers: BTreeMap<_, _> = lines
        .filter_map(|line| line.split_once(": "))
        .map(|(name, value)| (name.to_lowercase(), value))
        .collect();
    for value in HEADERS.iter().filter_map(|name| headers.get(*name)) {
        write!(text, " {value}")?;
    }
    // etcd sends a long body in chunks. Their sizes stand on every other line, and JSON has no such line ends.
    let body = if headers.contains_key("transfer-encoding") {
        body.split("\r\n").skip(1).step_by(2).collect()
    } else {
        body.to_owned()
    };
    Ok(format!("{text} | {}", normalised(&body, true)))
}

/// The raw bytes of a request with `Connection: close`.
pub fn raw(request: &str, headers: &[(&str, &str)], body: &[u8]) -> Vec<u8> {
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
