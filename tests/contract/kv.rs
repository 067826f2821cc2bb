//! Puts, ranges and deletions.

use super::{COMPACTED, assert_invalid, single};
use futures::TryStreamExt as _;
use harness::{
    client::format_keys,
    message::{OPEN, all, bytes, delete, op, put, range},
    prelude::*,
};
use range_request::{SortOrder, SortTarget};
use tonic::codec::CompressionEncoding;

#[tokio::test]
async fn overwriting_keeps_create_revision_and_increments_version() -> Result<()> {
    let cluster = single().await?;
    let created = cluster.set("a", "1").await?;
    assert_eq!(cluster.set("a", "2").await?, created + 1);
    assert_eq!(cluster.set("a", "2").await?, created + 2);
    let kv = cluster.get("a").await?.context("the key is missing")?;
    assert_eq!((kv.create_revision, kv.mod_revision, kv.version, kv.lease), (created, created + 2, 3, 0));
    cluster.delete(delete("a", "")).await?;
    let again = cluster.set("a", "").await?;
    let kv = cluster.get("a").await?.context("the key is missing")?;
    assert_eq!((kv.create_revision, kv.mod_revision, kv.version, kv.value.len()), (again, again, 1, 0));
    Ok(())
}

#[tokio::test]
async fn headers_contain_the_revision_after_the_request() -> Result<()> {
    let cluster = single().await?;
    let first = cluster.set("a", "1").await?;
    let header = cluster.txn(all([op(put("a", "2")), op(put("b", "2"))])).await?.header.unwrap_or_default();
    assert_eq!(header.revision, first + 1);
    let past = cluster.range(RangeRequest { revision: first, ..range("a", "") }).await?;
    assert_eq!((past.header.unwrap_or_default().revision, &past.kvs[0].value[..]), (first + 1, &b"1"[..]));
    assert_eq!(cluster.delete(delete("a", "c")).await?.header.unwrap_or_default().revision, first + 2);
    let status = cluster.status().await?.header.unwrap_or_default();
    assert_eq!(
        (header.cluster_id, header.member_id, header.raft_term),
        (status.cluster_id, status.member_id, status.raft_term)
    );
    assert!(header.cluster_id > 0 && header.member_id > 0 && header.raft_term > 0, "{header:?}");
    Ok(())
}

#[tokio::test]
async fn only_key_changes_create_revisions() -> Result<()> {
    let cluster = single().await?;
    let revision = cluster.set("a", "1").await?;
    cluster.txn(all([op(range("a", ""))])).await?;
    cluster.txn(all([])).await?;
    cluster.txn(all([op(delete("none", ""))])).await?;
    cluster.grant(70, 600).await?;
    cluster.revoke(70).await?;
    for _ in 0..3 {
        let nothing = cluster.delete(delete("none", "")).await?;
        assert_eq!((nothing.deleted, nothing.header.unwrap_or_default().revision), (0, revision));
    }
    assert_eq!(cluster.revision().await?, revision);
    assert_eq!(cluster.delete(delete("a", "")).await?.deleted, 1);
    assert_eq!(cluster.delete(delete("a", "")).await?.deleted, 0);
    assert_eq!(cluster.revision().await?, revision + 1);
    Ok(())
}

#[tokio::test]
async fn requests_with_empty_keys_are_rejected() -> Result<()> {
    let cluster = single().await?;
    let empty = "etcdserver: key is not provided";
    assert_invalid(cluster.range(range("", "")).await, empty);
    assert_invalid(cluster.put(put("", "1")).await, empty);
    assert_invalid(cluster.delete(delete("", "")).await, empty);
    assert_invalid(cluster.txn(all([op(put("", ""))])).await, empty);
    Ok(())
}

#[tokio::test]
async fn puts_can_keep_the_current_value() -> Result<()> {
    let cluster = single().await?;
    let keep = || PutRequest { ignore_value: true, ..put("a", "") };
    assert_invalid(cluster.put(keep()).await, "etcdserver: key not found");
    cluster.set("a", "1").await?;
    cluster.put(keep()).await?;
    let kv = cluster.get("a").await?.context("the key is missing")?;
    assert_eq!((&kv.value[..], kv.version), (&b"1"[..], 2));
    assert_invalid(
        cluster.put(PutRequest { value: bytes("2"), ..keep() }).await,
        "etcdserver: value is provided",
    );
    cluster.delete(delete("a", "")).await?;
    assert_invalid(cluster.txn(all([op(keep())])).await, "etcdserver: key not found");
    Ok(())
}

#[tokio::test]
async fn puts_can_keep_the_current_lease() -> Result<()> {
    let cluster = single().await?;
    cluster.grant(71, 600).await?;
    let keep = || PutRequest { ignore_lease: true, ..put("a", "2") };
    assert_invalid(cluster.put(keep()).await, "etcdserver: key not found");
    cluster.put(PutRequest { lease: 71, ..put("a", "1") }).await?;
    cluster.put(keep()).await?;
    cluster.txn(all([op(keep())])).await?;
    let kv = cluster.get("a").await?.context("the key is missing")?;
    assert_eq!((&kv.value[..], kv.version, kv.lease), (&b"2"[..], 3, 71));
    let both = || PutRequest { lease: 71, ..keep() };
    assert_invalid(cluster.put(both()).await, "etcdserver: lease is provided");
    assert_invalid(cluster.txn(all([op(both())])).await, "etcdserver: lease is provided");
    Ok(())
}

#[tokio::test]
async fn puts_return_the_previous_value_on_request() -> Result<()> {
    let cluster = single().await?;
    let ask = |value| PutRequest { prev_kv: true, ..put("a", value) };
    assert_eq!(cluster.put(ask("1")).await?.prev_kv, None);
    let before = cluster.put(ask("2")).await?.prev_kv.context("no previous value")?;
    assert_eq!((&before.value[..], before.version), (&b"1"[..], 1));
    assert_eq!(cluster.put(put("a", "3")).await?.prev_kv, None);
    Ok(())
}

#[tokio::test]
async fn zero_range_ends_are_open_and_inverted_ranges_are_empty() -> Result<()> {
    let cluster = single().await?;
    for key in ["a", "a1", "a2", "b", "c", "\u{7f}"] {
        cluster.set(key, "").await?;
    }
    for (key, end, found) in [
        ("a", "", "a"),
        ("a", "b", "a a1 a2"),
        ("b", OPEN, "b c \u{7f}"),
        (OPEN, OPEN, "a a1 a2 b c \u{7f}"),
        ("b", "b", ""),
        ("b", "a", ""),
    ] {
        let response = cluster.range(range(key, end)).await?;
        assert_eq!(
            (format_keys(&response.kvs), response.count),
            (found.to_owned(), i64::try_from(response.kvs.len())?)
        );
    }
    let revision = cluster.revision().await?;
    for (key, end, deleted) in [("b", "b", 0), ("b", "a", 0), ("a1", "b", 2), ("c", OPEN, 2), (OPEN, OPEN, 2)]
    {
        assert_eq!(cluster.delete(delete(key, end)).await?.deleted, deleted, "{key:?} to {end:?}");
    }
    assert_eq!(cluster.revision().await?, revision + 3);
    Ok(())
}

#[tokio::test]
async fn deletes_return_previous_values_on_request() -> Result<()> {
    let cluster = single().await?;
    for key in ["b", "c", "a"] {
        cluster.set(key, key).await?;
    }
    let mut request = delete("a", "c");
    request.prev_kv = true;
    let response = cluster.delete(request).await?;
    assert_eq!((response.deleted, format_keys(&response.prev_kvs)), (2, "a b".to_owned()));
    assert_eq!(&response.prev_kvs[1].value[..], &b"b"[..]);
    let response = cluster.delete(delete("c", "")).await?;
    assert_eq!((response.deleted, response.prev_kvs.len()), (1, 0));
    Ok(())
}

#[tokio::test]
async fn limits_truncate_ranges_but_not_counts() -> Result<()> {
    let cluster = single().await?;
    for key in ["a", "b", "c"] {
        cluster.set(key, "").await?;
    }
    for (limit, found, more) in
        [(1, "a", true), (2, "a b", true), (3, "a b c", false), (0, "a b c", false), (-1, "a b c", false)]
    {
        let response = cluster.range(RangeRequest { limit, ..range("a", "z") }).await?;
        assert_eq!((format_keys(&response.kvs), response.more, response.count), (found.to_owned(), more, 3));
    }
    Ok(())
}

#[tokio::test]
async fn revision_filters_are_inclusive_and_keep_the_count() -> Result<()> {
    let cluster = single().await?;
    let first = cluster.set("a", "").await?;
    cluster.set("b", "").await?;
    cluster.set("c", "").await?;
    cluster.set("a", "").await?;
    let all = || range("a", "z");
    for (request, found) in [
        (RangeRequest { min_mod_revision: first + 2, ..all() }, "a c"),
        (RangeRequest { max_mod_revision: first + 2, ..all() }, "b c"),
        (RangeRequest { min_mod_revision: first + 2, max_mod_revision: first + 2, ..all() }, "c"),
        (RangeRequest { min_create_revision: first + 1, ..all() }, "b c"),
        (RangeRequest { max_create_revision: first + 1, ..all() }, "a b"),
    ] {
        let response = cluster.range(request).await?;
        assert_eq!((format_keys(&response.kvs), response.more, response.count), (found.to_owned(), false, 3));
    }
    let response = cluster.range(RangeRequest { min_mod_revision: first + 2, limit: 1, ..all() }).await?;
    assert_eq!((format_keys(&response.kvs), response.more, response.count), ("a".to_owned(), true, 3));
    Ok(())
}

/// Each sort field yields a different order: by create revision `b c a`, by mod revision `b a c`, by version
/// `a c b`, by value `c a b`.
async fn set_to_be_sorted(cluster: &Cluster) -> Result<(), Status> {
    for (key, value) in
        [("b", ""), ("c", ""), ("a", ""), ("b", ""), ("b", ""), ("b", "3"), ("c", ""), ("a", "2"), ("c", "1")]
    {
        cluster.set(key, value).await?;
    }
    Ok(())
}

#[tokio::test]
async fn ranges_are_sorted_by_any_field_in_both_orders() -> Result<()> {
    let cluster = single().await?;
    set_to_be_sorted(&cluster).await?;
    for (target, ascending) in [
        (SortTarget::Key, "a b c"),
        (SortTarget::Create, "b c a"),
        (SortTarget::Mod, "b a c"),
        (SortTarget::Version, "a c b"),
        (SortTarget::Value, "c a b"),
    ] {
        let descending = ascending.chars().rev().collect::<String>();
        for (order, found) in [
            (SortOrder::None, ascending),
            (SortOrder::Ascend, ascending),
            (SortOrder::Descend, &descending[..]),
        ] {
            let request =
                RangeRequest { sort_order: order.into(), sort_target: target.into(), ..range("a", "z") };
            assert_eq!(format_keys(&cluster.range(request).await?.kvs), found, "{target:?} {order:?}");
        }
        let last = RangeRequest {
            sort_order: SortOrder::Descend.into(),
            sort_target: target.into(),
            limit: 1,
            ..range("a", "z")
        };
        let response = cluster.range(last).await?;
        assert_eq!((format_keys(&response.kvs), response.more), (descending[..1].to_owned(), true));
    }
    Ok(())
}

#[tokio::test]
async fn limits_apply_before_sorting_without_an_order() -> Result<()> {
    let cluster = single().await?;
    set_to_be_sorted(&cluster).await?;
    let by_value = |order: SortOrder| RangeRequest {
        sort_order: order.into(),
        sort_target: SortTarget::Value.into(),
        limit: 1,
        ..range("a", "z")
    };
    assert_eq!(format_keys(&cluster.range(by_value(SortOrder::None)).await?.kvs), "a");
    assert_eq!(format_keys(&cluster.range(by_value(SortOrder::Ascend)).await?.kvs), "c");
    Ok(())
}

#[tokio::test]
async fn unknown_sort_options_are_rejected() -> Result<()> {
    let cluster = single().await?;
    for request in
        [RangeRequest { sort_order: 9, ..range("a", "") }, RangeRequest { sort_target: 9, ..range("a", "") }]
    {
        assert_invalid(cluster.range(request).await, "etcdserver: invalid sort option");
    }
    Ok(())
}

#[tokio::test]
async fn keys_only_ranges_omit_values_and_leases() -> Result<()> {
    let cluster = single().await?;
    cluster.grant(72, 600).await?;
    let revision =
        cluster.put(PutRequest { lease: 72, ..put("a", "1") }).await?.header.unwrap_or_default().revision;
    let response = cluster.range(RangeRequest { keys_only: true, ..range("a", "") }).await?;
    let kv = &response.kvs[0];
    assert_eq!(
        (&kv.key[..], kv.value.len(), kv.lease, kv.version, kv.mod_revision),
        (&b"a"[..], 0, 0, 1, revision)
    );
    Ok(())
}

#[tokio::test]
async fn count_only_ranges_return_no_keys() -> Result<()> {
    let cluster = single().await?;
    for key in ["a", "b", "c"] {
        cluster.set(key, "").await?;
    }
    for keys_only in [false, true] {
        let response =
            cluster.range(RangeRequest { count_only: true, keys_only, limit: 1, ..range("a", "z") }).await?;
        assert_eq!((response.kvs.len(), response.more, response.count), (0, false, 3));
    }
    Ok(())
}

/// Merges the chunks of a range stream; also returns their number.
async fn streamed(cluster: &Cluster, request: RangeRequest) -> Result<(RangeResponse, usize), Status> {
    let chunks: Vec<_> = cluster.kv().range_stream(request).await?.into_inner().try_collect().await?;
    let count = chunks.len();
    let mut whole = RangeResponse::default();
    for chunk in chunks.into_iter().filter_map(|chunk| chunk.range_response) {
        // Only the last chunk may contain header, count and `more`.
        if whole.header.is_some() || whole.more || whole.count > 0 {
            return Err(Status::unknown("a chunk before the last has a header, more or a count"));
        }
        whole.kvs.extend(chunk.kvs);
        (whole.header, whole.more, whole.count) = (chunk.header, chunk.more, chunk.count);
    }
    Ok((whole, count))
}

#[tokio::test]
async fn range_streams_add_up_to_the_range() -> Result<()> {
    let cluster = single().await?;
    for number in 0..50 {
        cluster.set(&format!("a{number}"), "1").await?;
    }
    for (request, at_once) in [
        (range("a", "b"), false),
        (RangeRequest { limit: 30, ..range("a", "b") }, false),
        (RangeRequest { keys_only: true, ..range("a", "b") }, false),
        (RangeRequest { count_only: true, ..range("a", "b") }, true),
        (range("a1", ""), true),
        (range("b", "c"), true),
    ] {
        let (whole, chunks) = streamed(&cluster, request.clone()).await?;
        assert_eq!(&whole, &cluster.range(request).await?);
        // etcd starts with chunks of ten keys, Quorate splits by size.
        assert_eq!(chunks == 1, at_once || cluster.is_quorate());
    }
    Ok(())
}

#[tokio::test]
async fn range_streams_reject_sorting_and_filters() -> Result<()> {
    let cluster = single().await?;
    let sorted = RangeRequest { sort_order: SortOrder::Descend.into(), ..range("a", "b") };
    assert_rejected(
        streamed(&cluster, sorted).await,
        Code::Unimplemented,
        "RangeStream does not support custom sort orders",
    );
    let filtered = RangeRequest { min_mod_revision: 1, ..range("a", "b") };
    assert_rejected(
        streamed(&cluster, filtered).await,
        Code::Unimplemented,
        "RangeStream does not support revision filters",
    );
    Ok(())
}

/// Number and size of values: more than a connection buffers ahead of its reader.
const LARGE: (usize, usize) = (150, 100_000);

async fn put_large_values(client: &Client) -> Result<()> {
    let value = "v".repeat(LARGE.1);
    load::fill(client, LARGE.0, |number| put(&format!("a{number:04}"), &value)).await
}

#[tokio::test]
async fn range_streams_read_a_single_revision() -> Result<()> {
    let cluster = single().await?;
    put_large_values(&cluster).await?;
    let mut stream = cluster.kv().range_stream(range("a", "b")).await?.into_inner();
    let first = stream.message().await?.and_then(|chunk| chunk.range_response).context("no chunk")?;
    let revision = cluster.revision().await?;
    cluster.delete(delete("a", "b")).await?;
    let rest: Vec<_> = stream.try_collect().await?;
    let rest: Vec<_> = rest.into_iter().filter_map(|chunk| chunk.range_response).collect();
    assert_eq!(first.kvs.len() + rest.iter().map(|chunk| chunk.kvs.len()).sum::<usize>(), LARGE.0);
    let last = rest.last().context("the range came in one chunk")?;
    assert_eq!((last.header.unwrap_or_default().revision, last.count), (revision, i64::try_from(LARGE.0)?));
    Ok(())
}

#[tokio::test]
async fn range_streams_fail_when_their_revision_is_compacted() -> Result<()> {
    let cluster = single().await?;
    put_large_values(&cluster).await?;
    let mut stream = cluster.kv().range_stream(range("a", "b")).await?.into_inner();
    stream.message().await?.context("no chunk")?;
    cluster.compact(cluster.set("other", "").await?).await?;
    let rest: Result<Vec<_>, _> = stream.try_collect().await;
    assert_rejected(rest.map(|rest| rest.len()), Code::OutOfRange, COMPACTED);
    Ok(())
}

#[tokio::test]
async fn each_request_size_limit_returns_its_own_error() -> Result<()> {
    let cluster = single().await?;
    let of_size = |bytes| put("a", &"v".repeat(bytes));
    cluster.put(of_size(1_500_000)).await?;
    assert_invalid(cluster.put(of_size(1_600_000)).await, "etcdserver: request is too large");
    let status =
        cluster.put(of_size(2_200_000)).await.err().context("a request of 2,200,000 bytes was accepted")?;
    assert_eq!(status.code(), Code::ResourceExhausted);
    assert!(status.message().starts_with("grpc: received message larger than max ("), "{status:?}");
    Ok(())
}

#[tokio::test]
async fn compressed_requests_are_served_and_size_limited() -> Result<()> {
    let cluster = single().await?;
    // etcd compresses the response if the request was compressed.
    let gzip = CompressionEncoding::Gzip;
    let mut kv =
        cluster.kv().send_compressed(gzip).accept_compressed(gzip).max_encoding_message_size(usize::MAX);
    let value = "word ".repeat(20_000);
    kv.put(put("a", &value)).await?;
    assert_eq!(cluster.get("a").await?.map(|kv| kv.value == value), Some(true));
    let response = kv.put(put("a", &"word ".repeat(1 << 20))).await;
    assert_rejected(
        response,
        Code::ResourceExhausted,
        "grpc: received message after decompression larger than max 2097152",
    );
    Ok(())
}
