//! Compares the metrics of the v2 tree.

use super::{Pair, draw::Request, reset, server::V2Server};
use std::{collections::BTreeMap, error::Error};

/// Sends the same requests to both servers, and compares by how much their metrics have grown. Returns the
/// number of compared values.
pub fn metrics_count_reads_and_writes(pair: &mut Pair) -> Result<usize, Box<dyn Error>> {
    reset(pair)?;
    let set = |value, query| Request {
        form: vec![("value", String::from(value))],
        ..Request::new("PUT", "/m/a", query)
    };
    let requests = [
        set("1", &[]),
        set("2", &[("prevValue", "1")]),
        set("3", &[("prevValue", "none")]),
        set("3", &[("prevExist", "true")]),
        set("4", &[("prevExist", "false")]),
        Request::new("POST", "/m", &[]),
        Request::new("GET", "/m/a", &[]),
        Request::new("GET", "/m", &[("recursive", "true")]),
        Request::new("GET", "/m/none", &[]),
        Request { waits_from: Some(1), ..Request::new("GET", "/m/a", &[]) },
        Request::new("DELETE", "/m/a", &[("prevValue", "1")]),
        Request::new("DELETE", "/m/a", &[("prevValue", "3")]),
        Request::new("DELETE", "/m", &[("recursive", "true")]),
    ];
    let grown = |server: &V2Server| {
        let (before, start) = (counts(server)?, server.index()?);
        for request in &requests {
            server.send(request, start)?;
        }
        let mut grown = counts(server)?;
        grown.retain(|sample, value| {
            *value -= before.get(sample).copied().unwrap_or(0);
            *value > 0
        });
        Ok::<_, Box<dyn Error>>(grown)
    };
    let [etcd, other] = [grown(&pair[0])?, grown(&pair[1])?];
    if etcd != other || etcd.len() < 8 {
        return Err(format!("metrics of the v2 tree\n  etcd 3.4: {etcd:?}\n  other:    {other:?}").into());
    }
    Ok(etcd.len())
}

/// Every sample of the v2 tree that counts requests. etcd also counts a read of its own for each request,
/// which finds out whether authentication is enabled.
fn counts(server: &V2Server) -> Result<BTreeMap<String, i64>, Box<dyn Error>> {
    let text = server.metrics()?;
    let samples = text.lines().filter(|line| line.starts_with("etcd_debugging_store_"));
    let samples = samples.filter(|line| !line.contains(r#"{action="get"}"#));
    let samples = samples.filter_map(|line| line.rsplit_once(' '));
    Ok(samples
        .map(|(sample, value)| Ok((sample.to_owned(), value.parse::<f64>()? as i64)))
        .collect::<Result<_, std::num::ParseFloatError>>()?)
}
