//! Compares the metrics of the v2 tree.

use super::{
    draw::Request,
    pair::Pair,
    wire::{index, send},
};
use harness::prelude::*;
use std::collections::BTreeMap;

/// Number of samples that the requests must increase.
const GROWN_MIN: usize = 8;

#[tokio::test]
async fn metrics_count_reads_and_writes() -> Result<()> {
    let pair = Pair::start().await?;
    pair.reset()?;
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
    let grown = |client: &Client| {
        let (before, start) = (counts(client)?, index(client)?);
        for request in &requests {
            send(client, request, start)?;
        }
        let mut grown = counts(client)?;
        grown.retain(|sample, value| {
            *value -= before.get(sample).unwrap_or(&0.0);
            *value > 0.0
        });
        anyhow::Ok(grown)
    };
    let etcd = grown(&pair.etcd)?;
    assert!(etcd.len() >= GROWN_MIN, "{etcd:?}");
    assert_eq!(etcd, grown(&pair.quorate)?);
    Ok(())
}

/// Every sample of the v2 tree that counts requests. etcd also counts a read of its own for each request,
/// which finds out whether authentication is enabled.
fn counts(client: &Client) -> Result<BTreeMap<String, f64>> {
    let (_, text) = client.get_page("/metrics")?;
    let samples = text.lines().filter(|line| line.starts_with("etcd_debugging_store_"));
    let samples = samples.filter(|line| !line.contains(r#"{action="get"}"#));
    let samples = samples.filter_map(|line| line.rsplit_once(' '));
    samples.map(|(sample, value)| Ok((sample.to_owned(), value.parse()?))).collect()
}
