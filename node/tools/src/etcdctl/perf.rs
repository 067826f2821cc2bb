//! `check perf`: writes at a fixed rate for a minute, and judges the cluster by the limits of etcdctl.

use super::{endpoint, page::Page};
use crate::{
    client::{Client, call::rpc, requests::below},
    failure::{BAD_INPUT, Failure, UNSUPPORTED},
    recipes::child_process::interrupted,
};
use anyhow::{Result, ensure};
use bytes::Bytes;
use clap::Args;
use futures::{StreamExt as _, stream};
use indicatif::ProgressBar;
use quorate_node::client::{ANSWER_LIMIT, cause};
use quorate_web::proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest, kv_client::KvClient,
};
use std::{collections::BTreeMap, future::ready, pin::pin, time::Duration};
use tokio::time::{Instant, sleep_until, timeout};
use xxhash_rust::xxh3::xxh3_64;

const LENGTH: Duration = Duration::from_secs(60);
const KEY_BYTES: usize = 256;
static VALUE: [u8; 1_024] = [0; 1_024];
/// The cluster must exceed this share of the rate.
const RATE_SHARE_MIN: f64 = 0.9;
const SLOWEST_MAX_S: f64 = 0.5;
const DEVIATION_MAX_S: f64 = 0.1;

#[derive(Args, Debug)]
pub struct Options {
    /// Writes per second: s (150), m (1,000), l (8,000) or xl (15,000)
    #[arg(long, default_value = "s", value_parser = load)]
    load: Load,
    /// Write keys with this prefix, and delete them at the end. No key may have it yet
    #[arg(long, default_value = "/etcdctl-check-perf/")]
    prefix: String,
    /// Discard the history of all keys at the end
    #[arg(long)]
    auto_compact: bool,
    /// Defragment each endpoint at the end
    #[arg(long)]
    auto_defrag: bool,
}

#[derive(Clone, Copy, Debug)]
struct Load {
    writes_per_s: u32,
    writers: usize,
}

fn load(name: &str) -> Result<Load, Failure> {
    let (writes_per_s, writers) = match name {
        "s" | "small" => (150, 50),
        "m" | "medium" => (1_000, 200),
        "l" | "large" => (8_000, 500),
        "xl" | "xLarge" => (15_000, 1_000),
        _ => return Err(Failure::new(UNSUPPORTED, "expected s, m, l or xl")),
    };
    Ok(Load { writes_per_s, writers })
}

#[derive(Default)]
struct Measurement {
    latencies_s: Vec<f64>,
    /// The number of writes for each text.
    errors: BTreeMap<String, u64>,
    length: Duration,
}

pub async fn run(client: &Client, page: &mut Page, options: &Options) -> Result<()> {
    let Options { prefix, load, .. } = options;
    let keys = below(prefix);
    let found =
        rpc!(client, Read, KvClient::range, RangeRequest { limit: 1, keys_only: true, ..keys.clone() })?;
    ensure!(
        found.kvs.is_empty(),
        Failure::new(
            BAD_INPUT,
            format!("keys begin with {prefix:?}: choose another --prefix, or delete them")
        )
    );
    let measured = Box::pin(measure(client, prefix, *load)).await;
    let request = DeleteRangeRequest { key: keys.key, range_end: keys.range_end, prev_kv: false };
    let revision = rpc!(client, Write, KvClient::delete_range, request)?.header.unwrap_or_default().revision;
    ensure!(measured.length >= LENGTH, "the check was interrupted");
    if options.auto_compact {
        rpc!(client, Write, KvClient::compact, CompactionRequest { revision, physical: true })?;
        page.line(format!("Compacted with revision {revision}"));
    }
    if options.auto_defrag {
        endpoint::defragment(client, page, endpoint::Selection::default()).await?;
    }
    let lines = measured.verdicts(*load);
    let has_passed = lines.iter().all(|line| line.starts_with("PASS"));
    page.line(format!("{}\n{}", lines.join("\n"), if has_passed { "PASS" } else { "FAIL" }));
    ensure!(has_passed, "the cluster did not pass the check: `quorate status` shows slow disks and links");
    Ok(())
}

/// Spreads the writes over all members that have a leader.
async fn measure(client: &Client, prefix: &str, load: Load) -> Measurement {
    let members = client.serving_members().await;
    let began = Instant::now();
    let progress = ProgressBar::new(LENGTH.as_secs());
    let put = async |number: u32| {
        sleep_until(began + Duration::from_secs(1) * number / load.writes_per_s).await;
        let key = format!("{prefix}{:0<KEY_BYTES$x}", xxh3_64(&number.to_be_bytes())).into();
        let request = PutRequest { key, value: Bytes::from_static(&VALUE), ..PutRequest::default() };
        let send = async |member| KvClient::new(member).put(request.clone()).await;
        let sent = Instant::now();
        match timeout(ANSWER_LIMIT, client.ask_member(members[number as usize % members.len()], send)).await {
            Ok(Ok(_)) => Ok(sent.elapsed()),
            Ok(Err(status)) => Err(cause(&status)),
            Err(_) => Err(format!("no response within {ANSWER_LIMIT:?}")),
        }
    };
    // After a signal, the open writes still end, so that none follows the delete.
    let numbers = stream::iter(0..).take_until(interrupted()).take_while(|_| ready(began.elapsed() < LENGTH));
    let mut results = pin!(numbers.map(&put).buffer_unordered(load.writers));
    let mut measured = Measurement::default();
    while let Some(result) = results.next().await {
        match result {
            Ok(latency) => measured.latencies_s.push(latency.as_secs_f64()),
            Err(error) => *measured.errors.entry(error).or_default() += 1,
        }
        progress.set_position(began.elapsed().as_secs());
    }
    Measurement { length: began.elapsed(), ..measured }
}

impl Measurement {
    /// The lines of etcdctl, for which scripts search.
    fn verdicts(&self, load: Load) -> Vec<String> {
        let times = self.latencies_s.iter().copied();
        let count = self.latencies_s.len().max(1) as f64;
        let rate = self.latencies_s.len() as f64 / self.length.as_secs_f64();
        let slowest = times.clone().fold(0.0, f64::max);
        let mean = times.clone().sum::<f64>() / count;
        let deviation = (times.map(|time| (time - mean).powi(2)).sum::<f64>() / count).sqrt();
        let mut lines = Vec::from_iter((!self.errors.is_empty()).then(|| "FAIL: too many errors".to_owned()));
        lines.extend(self.errors.iter().map(|(error, count)| format!("FAIL: ERROR({error}) -> {count}")));
        lines.push(if rate > f64::from(load.writes_per_s) * RATE_SHARE_MIN {
            format!("PASS: Throughput is {rate:.0} writes/s")
        } else {
            format!("FAIL: Throughput too low: {rate:.0} writes/s")
        });
        lines.push(if slowest <= SLOWEST_MAX_S {
            format!("PASS: Slowest request took {slowest:.6}s")
        } else {
            format!("Slowest request took too long: {slowest:.6}s")
        });
        lines.push(if deviation <= DEVIATION_MAX_S {
            format!("PASS: Stddev is {deviation:.6}s")
        } else {
            format!("Stddev too high: {deviation:.6}s")
        });
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_missed_limit_has_its_line() {
        let slow = Measurement {
            latencies_s: vec![0.2, 0.6],
            errors: [("late".into(), 3)].into(),
            length: Duration::from_secs(1),
        };
        assert_eq!(
            slow.verdicts(load("s").unwrap()),
            [
                "FAIL: too many errors",
                "FAIL: ERROR(late) -> 3",
                "FAIL: Throughput too low: 2 writes/s",
                "Slowest request took too long: 0.600000s",
                "Stddev too high: 0.200000s"
            ]
        );
    }
}
