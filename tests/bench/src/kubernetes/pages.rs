//! The time of one page of a list, at the newest revision and at an older one.

use super::{
    Values,
    members::Members,
    objects::{Choice, Kind, NAMESPACES},
};
use crate::{
    report::{Better, Measure},
    servers::{Contestant, settle},
    session::Session,
};
use harness::{load::connection::RANGE, prelude::*, statistics::median};
use prost::Message as _;

const VALUE_BYTES: usize = 256;
/// Number of pages in one measurement. Their first keys are spread over all keys.
const PAGES: usize = 50;
/// Changes of listed keys in one transaction. One is a delete, one creates a key, and the others are updates.
const CHANGES_PER_TXN: usize = 10;
/// Has no factor in common with the number of keys, so no key changes twice.
const STRIDE: usize = 6_180_341;

pub async fn measure(
    session: &Session<'_>,
    contestant: &Contestant,
    size: usize,
    values: Values,
) -> Result<Vec<Measure>> {
    let (keys, steps, pages, patience) = match session.options.smoke {
        true => (1_000, [10, 100], 2, Duration::ZERO),
        false => (900_000, [1_000, 10_000], PAGES, Duration::from_secs(60)),
    };
    let kind = |name| Kind { name, keys, value_bytes: VALUE_BYTES, rate: 0, choice: Choice::Random };
    let (pods, others) = (kind("pods"), kind("leases"));
    let put = |kind: &Kind, number| PutRequest {
        key: kind.key(number).into(),
        value: values.get(number, kind.value_bytes),
        ..PutRequest::default()
    };
    let members = Members::start(session.options, contestant, size).await?;
    let cluster = &members.limited.cluster;
    load::fill(cluster, keys, |number| put(&pods, number)).await?;
    let (older, connection) = (cluster.revision().await?, members.connect(0).await?);
    let read = async |page: usize, revision| {
        let key = format!("{}namespace-{:03}", pods.prefix(), page * NAMESPACES / pages);
        let (request, start) = (pods.page(key.into(), revision), Instant::now());
        let response = connection.call(RANGE, &request).await?;
        let ms = start.elapsed().as_secs_f64() * 1e3;
        let (count, expected) = (RangeResponse::decode(response)?.count, keys - page * keys / pages);
        ensure!(
            revision == 0 || usize::try_from(count)? == expected,
            "a page counts {count}, not {expected}"
        );
        Ok(ms)
    };
    let change = |number: usize| {
        let listed = match (number % CHANGES_PER_TXN, number * STRIDE % keys) {
            (0, key) => message::op(message::delete(&pods.key(key), "")),
            (1, key) => message::op(put(&pods, keys + key)),
            (_, key) => message::op(put(&pods, key)),
        };
        [listed, message::op(put(&others, number))]
    };

    let (mut measures, mut done) = (Vec::new(), 0);
    for changes in steps {
        for first in (done..changes).step_by(CHANGES_PER_TXN) {
            cluster
                .txn(message::all((first..).take(CHANGES_PER_TXN).flat_map(change).collect::<Vec<_>>()))
                .await?;
        }
        done = changes;
        settle(cluster, patience).await;
        let (mut newest_ms, mut older_ms) = (Vec::new(), Vec::new());
        for page in 0..pages {
            // Both measured reads find the values in the caches.
            read(page, older).await?;
            newest_ms.push(read(page, 0).await?);
            older_ms.push(read(page, older).await?);
        }
        let (newest_ms, older_ms) = (median(newest_ms), median(older_ms));
        let measure = |name, value| Measure::new(&format!("after {changes} changes: {name}"), value);
        measures.extend([
            measure("a page at the newest revision, ms", newest_ms),
            measure("a page at the older revision, ms", older_ms),
            measure("older / newest", older_ms / newest_ms).with(Better::Neither),
        ]);
    }
    Ok(measures)
}
