//! Puts, ranges and deletions.

use super::{
    Outcome, Setup, TestServer, claims, equal, format_keys,
    message::{OPEN, all, bytes, delete, op, put, range},
    rejected, require,
};
use futures::TryStreamExt as _;
use quorate_web::proto::etcdserverpb::{
    PutRequest, RangeRequest, RangeResponse,
    range_request::{SortOrder, SortTarget},
};
use tonic::{Code, Status, codec::CompressionEncoding};

claims![
    Setup::Shared => [
        overwriting_keeps_create_revision_and_increments_version,
        headers_contain_the_revision_after_the_request,
        only_key_changes_create_revisions,
        requests_with_empty_keys_are_rejected,
        puts_can_keep_the_current_value,
        puts_can_keep_the_current_lease,
        puts_return_the_previous_value_on_request,
        zero_range_ends_are_open_and_inverted_ranges_are_empty,
        deletes_return_previous_values_on_request,
        limits_truncate_ranges_but_not_counts,
        revision_filters_are_inclusive_and_keep_the_count,
        ranges_are_sorted_by_any_field_in_both_orders,
        limits_apply_before_sorting_without_an_order,
        unknown_sort_options_are_rejected,
        keys_only_ranges_omit_values_and_leases,
        count_only_ranges_return_no_keys,
        range_streams_add_up_to_the_range,
        range_streams_reject_sorting_and_filters,
        range_streams_read_a_single_revision,
        range_streams_fail_when_their_revision_is_compacted,
        each_request_size_limit_returns_its_own_error,
        compressed_requests_are_served_and_size_limited,
    ],
];

async fn overwriting_keeps_create_revision_and_increments_version(server: &mut TestServer) -> Outcome {
    let created = server.set("a", "1").await?;
    equal(server.set("a", "2").await?, created + 1)?;
    equal(server.set("a", "2").await?, created + 2)?;
    let kv = server.get("a").await?.ok_or("it is gone")?;
    equal((kv.create_revision, kv.mod_revision, kv.version, kv.lease), (created, created + 2, 3, 0))?;
    server.delete(delete("a", "")).await?;
    let again = server.set("a", "").await?;
    let kv = server.get("a").await?.ok_or("it is gone")?;
    equal((kv.create_revision, kv.mod_revision, kv.version, kv.value.len()), (again, again, 1, 0))
}

async fn headers_contain_the_revision_after_the_request(server: &mut TestServer) -> Outcome {
    let first = server.set("a", "1").await?;
    let header = server.txn(all([op(put("a", "2")), op(put("b", "2"))])).await?.header.unwrap_or_default();
    equal(header.revision, first + 1)?;
    let past = server.range(RangeRequest { revision: first, ..range("a", "") }).await?;
    equal((past.header.unwrap_or_default().revision, &past.kvs[0].value[..]), (first + 1, &b"1"[..]))?;
    equal(server.delete(delete("a", "c")).await?.header.unwrap_or_default().revision, first + 2)?;
    let status = server.status().await?.header.unwrap_or_default();
    equal(
        (header.cluster_id, header.member_id, header.raft_term),
        (status.cluster_id, status.member_id, status.raft_term),
    )?;
    require(header.cluster_id > 0 && header.member_id > 0 && header.raft_term > 0, &header)
}

async fn only_key_changes_create_revisions(server: &mut TestServer) -> Outcome {
    let revision = server.set("a", "1").await?;
    server.txn(all([op(range("a", ""))])).await?;
    server.txn(all([])).await?;
    server.txn(all([op(delete("none", ""))])).await?;
    server.grant(70, 600).await?;
    server.revoke(70).await?;
    for _ in 0..3 {
        let nothing = server.delete(delete("none", "")).await?;
        equal((nothing.deleted, nothing.header.unwrap_or_default().revision), (0, revision))?;
    }
    equal(server.revision().await?, revision)?;
    equal(server.delete(delete("a", "")).await?.deleted, 1)?;
    equal(server.delete(delete("a", "")).await?.deleted, 0)?;
    equal(server.revision().await?, revision + 1)
}

async fn requests_with_empty_keys_are_rejected(server: &mut TestServer) -> Outcome {
    let empty = "etcdserver: key is not provided";
    rejected(server.range(range("", "")).await, Code::InvalidArgument, empty)?;
    rejected(server.put(put("", "1")).await, Code::InvalidArgument, empty)?;
    rejected(server.delete(delete("", "")).await, Code::InvalidArgument, empty)?;
    rejected(server.txn(all([op(put("", ""))])).await, Code::InvalidArgument, empty)
}

async fn puts_can_keep_the_current_value(server: &mut TestServer) -> Outcome {
    let keep = || PutRequest { ignore_value: true, ..put("a", "") };
    rejected(server.put(keep()).await, Code::InvalidArgument, "etcdserver: key not found")?;
    server.set("a", "1").await?;
    server.put(keep()).await?;
    let kv = server.get("a").await?.ok_or("it is gone")?;
    equal((&kv.value[..], kv.version), (&b"1"[..], 2))?;
    rejected(
        server.put(PutRequest { value: bytes("2"), ..keep() }).await,
        Code::InvalidArgument,
        "etcdserver: value is provided",
    )?;
    server.delete(delete("a", "")).await?;
    rejected(server.txn(all([op(keep())])).await, Code::InvalidArgument, "etcdserver: key not found")
}

async fn puts_can_keep_the_current_lease(server: &mut TestServer) -> Outcome {
    server.grant(71, 600).await?;
    let keep = || PutRequest { ignore_lease: true, ..put("a", "2") };
    rejected(server.put(keep()).await, Code::InvalidArgument, "etcdserver: key not found")?;
    server.put(PutRequest { lease: 71, ..put("a", "1") }).await?;
    server.put(keep()).await?;
    server.txn(all([op(keep())])).await?;
    let kv = server.get("a").await?.ok_or("it is gone")?;
    equal((&kv.value[..], kv.version, kv.lease), (&b"2"[..], 3, 71))?;
    let both = || PutRequest { lease: 71, ..keep() };
    rejected(server.put(both()).await, Code::InvalidArgument, "etcdserver: lease is provided")?;
    rejected(server.txn(all([op(both())])).await, Code::InvalidArgument, "etcdserver: lease is provided")
}

async fn puts_return_the_previous_value_on_request(server: &mut TestServer) -> Outcome {
    let ask = |value| PutRequest { prev_kv: true, ..put("a", value) };
    equal(server.put(ask("1")).await?.prev_kv, None)?;
    let before = server.put(ask("2")).await?.prev_kv.ok_or("no previous value")?;
    equal((&before.value[..], before.version), (&b"1"[..], 1))?;
    equal(server.put(put("a", "3")).await?.prev_kv, None)
}

async fn zero_range_ends_are_open_and_inverted_ranges_are_empty(server: &mut TestServer) -> Outcome {
    for key in ["a", "a1", "a2", "b", "c", "\u{7f}"] {
        server.set(key, "").await?;
    }
    for (key, end, found) in [
        ("a", "", "a"),
        ("a", "b", "a a1 a2"),
        ("b", OPEN, "b c \u{7f}"),
        (OPEN, OPEN, "a a1 a2 b c \u{7f}"),
        ("b", "b", ""),
        ("b", "a", ""),
    ] {
        let response = server.range(range(key, end)).await?;
        equal(
            (format_keys(&response.kvs), response.count),
            (found.to_owned(), i64::try_from(response.kvs.len())?),
        )?;
    }
    let revision = server.revision().await?;
    for (key, end, deleted) in [("b", "b", 0), ("b", "a", 0), ("a1", "b", 2), ("c", OPEN, 2), (OPEN, OPEN, 2)]
    {
        equal((key, end, server.delete(delete(key, end)).await?.deleted), (key, end, deleted))?;
    }
    equal(server.revision().await?, revision + 3)
}

async fn deletes_return_previous_values_on_request(server: &mut TestServer) -> Outcome {
    for key in ["b", "c", "a"] {
        server.set(key, key).await?;
    }
    let mut request = delete("a", "c");
    request.prev_kv = true;
    let response = server.delete(request).await?;
    equal((response.deleted, format_keys(&response.prev_kvs)), (2, "a b".to_owned()))?;
    equal(&response.prev_kvs[1].value[..], &b"b"[..])?;
    let response = server.delete(delete("c", "")).await?;
    equal((response.deleted, response.prev_kvs.len()), (1, 0))
}

async fn limits_truncate_ranges_but_not_counts(server: &mut TestServer) -> Outcome {
    for key in ["a", "b", "c"] {
        server.set(key, "").await?;
    }
    for (limit, found, more) in
        [(1, "a", true), (2, "a b", true), (3, "a b c", false), (0, "a b c", false), (-1, "a b c", false)]
    {
        let response = server.range(RangeRequest { limit, ..range("a", "z") }).await?;
        equal((format_keys(&response.kvs), response.more, response.count), (found.to_owned(), more, 3))?;
    }
    Ok(())
}

async fn revision_filters_are_inclusive_and_keep_the_count(server: &mut TestServer) -> Outcome {
    let first = server.set("a", "").await?;
    server.set("b", "").await?;
    server.set("c", "").await?;
    server.set("a", "").await?;
    let all = || range("a", "z");
    for (request, found) in [
        (RangeRequest { min_mod_revision: first + 2, ..all() }, "a c"),
        (RangeRequest { max_mod_revision: first + 2, ..all() }, "b c"),
        (RangeRequest { min_mod_revision: first + 2, max_mod_revision: first + 2, ..all() }, "c"),
        (RangeRequest { min_create_revision: first + 1, ..all() }, "b c"),
        (RangeRequest { max_create_revision: first + 1, ..all() }, "a b"),
    ] {
        let response = server.range(request).await?;
        equal((format_keys(&response.kvs), response.more, response.count), (found.to_owned(), false, 3))?;
    }
    let response = server.range(RangeRequest { min_mod_revision: first + 2, limit: 1, ..all() }).await?;
    equal((format_keys(&response.kvs), response.more, response.count), ("a".to_owned(), true, 3))
}

/// Each sort field yields a different order: by create revision `b c a`, by mod revision `a b c`, by version
/// `a c b`, by value `c a b`.
async fn set_to_be_sorted(server: &TestServer) -> Result<(), Status> {
    for (key, value) in [("b", ""), ("c", ""), ("a", "2"), ("b", ""), ("b", "3"), ("c", "1")] {
        server.set(key, value).await?;
    }
    Ok(())
}

async fn ranges_are_sorted_by_any_field_in_both_orders(server: &mut TestServer) -> Outcome {
    set_to_be_sorted(server).await?;
    for (target, ascending) in [
        (SortTarget::Key, "a b c"),
        (SortTarget::Create, "b c a"),
        (SortTarget::Mod, "a b c"),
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
            equal(
                (target, order, format_keys(&server.range(request).await?.kvs)),
                (target, order, found.to_owned()),
            )?;
        }
        let last = RangeRequest {
            sort_order: SortOrder::Descend.into(),
            sort_target: target.into(),
            limit: 1,
            ..range("a", "z")
        };
        let response = server.range(last).await?;
        equal((format_keys(&response.kvs), response.more), (descending[..1].to_owned(), true))?;
    }
    Ok(())
}

async fn limits_apply_before_sorting_without_an_order(server: &mut TestServer) -> Outcome {
    set_to_be_sorted(server).await?;
    let by_value = |order: SortOrder| RangeRequest {
        sort_order: order.into(),
        sort_target: SortTarget::Value.into(),
        limit: 1,
        ..range("a", "z")
    };
    equal(format_keys(&server.range(by_value(SortOrder::None)).await?.kvs), "a")?;
    equal(format_keys(&server.range(by_value(SortOrder::Ascend)).await?.kvs), "c")
}

async fn unknown_sort_options_are_rejected(server: &mut TestServer) -> Outcome {
    for request in
        [RangeRequest { sort_order: 9, ..range("a", "") }, RangeRequest { sort_target: 9, ..range("a", "") }]
    {
        rejected(server.range(request).await, Code::InvalidArgument, "etcdserver: invalid sort option")?;
    }
    Ok(())
}

async fn keys_only_ranges_omit_values_and_leases(server: &mut TestServer) -> Outcome {
    server.grant(72, 600).await?;
    let revision =
        server.put(PutRequest { lease: 72, ..put("a", "1") }).await?.header.unwrap_or_default().revision;
    let response = server.range(RangeRequest { keys_only: true, ..range("a", "") }).await?;
    let kv = &response.kvs[0];
    equal(
        (&kv.key[..], kv.value.len(), kv.lease, kv.version, kv.mod_revision),
        (&b"a"[..], 0, 0, 1, revision),
    )
}

async fn count_only_ranges_return_no_keys(server: &mut TestServer) -> Outcome {
    for key in ["a", "b", "c"] {
        server.set(key, "").await?;
    }
    for keys_only in [false, true] {
        let response =
            server.range(RangeRequest { count_only: true, keys_only, limit: 1, ..range("a", "z") }).await?;
        equal((response.kvs.len(), response.more, response.count), (0, false, 3))?;
    }
    Ok(())
}

/// Merges the chunks of a range stream; also returns their number.
async fn streamed(server: &TestServer, request: RangeRequest) -> Result<(RangeResponse, usize), Status> {
    let chunks: Vec<_> = server.kv().range_stream(request).await?.into_inner().try_collect().await?;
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

async fn range_streams_add_up_to_the_range(server: &mut TestServer) -> Outcome {
    for number in 0..50 {
        server.set(&format!("a{number}"), "1").await?;
    }
    for (request, at_once) in [
        (range("a", "b"), false),
        (RangeRequest { limit: 30, ..range("a", "b") }, false),
        (RangeRequest { keys_only: true, ..range("a", "b") }, false),
        (RangeRequest { count_only: true, ..range("a", "b") }, true),
        (range("a1", ""), true),
        (range("b", "c"), true),
    ] {
        let (whole, chunks) = streamed(server, request.clone()).await?;
        equal(&whole, &server.range(request).await?)?;
        // etcd starts with chunks of ten keys, Quorate splits by size.
        equal(chunks == 1, at_once || server.is_quorate())?;
    }
    Ok(())
}

async fn range_streams_reject_sorting_and_filters(server: &mut TestServer) -> Outcome {
    let sorted = RangeRequest { sort_order: SortOrder::Descend.into(), ..range("a", "b") };
    rejected(
        streamed(server, sorted).await,
        Code::Unimplemented,
        "RangeStream does not support custom sort orders",
    )?;
    let filtered = RangeRequest { min_mod_revision: 1, ..range("a", "b") };
    rejected(
        streamed(server, filtered).await,
        Code::Unimplemented,
        "RangeStream does not support revision filters",
    )
}

/// Number and size of values: more than a connection buffers ahead of its reader.
const LARGE: (usize, usize) = (400, 100_000);

async fn put_large_values(server: &TestServer) -> Result<(), Status> {
    let value = "v".repeat(LARGE.1);
    for number in 0..LARGE.0 {
        server.set(&format!("a{number:04}"), &value).await?;
    }
    Ok(())
}

async fn range_streams_read_a_single_revision(server: &mut TestServer) -> Outcome {
    put_large_values(server).await?;
    let mut stream = server.kv().range_stream(range("a", "b")).await?.into_inner();
    let first = stream.message().await?.and_then(|chunk| chunk.range_response).ok_or("no chunk")?;
    let revision = server.revision().await?;
    server.delete(delete("a", "b")).await?;
    let rest: Vec<_> = stream.try_collect().await?;
    let rest: Vec<_> = rest.into_iter().filter_map(|chunk| chunk.range_response).collect();
    equal(first.kvs.len() + rest.iter().map(|chunk| chunk.kvs.len()).sum::<usize>(), LARGE.0)?;
    let last = rest.last().ok_or("it came in one")?;
    equal((last.header.unwrap_or_default().revision, last.count), (revision, i64::try_from(LARGE.0)?))
}

async fn range_streams_fail_when_their_revision_is_compacted(server: &mut TestServer) -> Outcome {
    put_large_values(server).await?;
    let mut stream = server.kv().range_stream(range("a", "b")).await?.into_inner();
    stream.message().await?.ok_or("no chunk")?;
    server.compact(server.set("other", "").await?).await?;
    let rest: Result<Vec<_>, _> = stream.try_collect().await;
    rejected(
        rest.map(|rest| rest.len()),
        Code::OutOfRange,
        "etcdserver: mvcc: required revision has been compacted",
    )
}

async fn each_request_size_limit_returns_its_own_error(server: &mut TestServer) -> Outcome {
    let sized = |bytes| put("a", &"v".repeat(bytes));
    server.put(sized(1_500_000)).await?;
    rejected(server.put(sized(1_600_000)).await, Code::InvalidArgument, "etcdserver: request is too large")?;
    let status =
        server.put(sized(2_200_000)).await.err().ok_or("a request of 2,200,000 bytes was accepted")?;
    equal(status.code(), Code::ResourceExhausted)?;
    require(status.message().starts_with("grpc: received message larger than max ("), &status)
}

async fn compressed_requests_are_served_and_size_limited(server: &mut TestServer) -> Outcome {
    // etcd compresses the response if the request was compressed.
    let gzip = CompressionEncoding::Gzip;
    let mut kv =
        server.kv().send_compressed(gzip).accept_compressed(gzip).max_encoding_message_size(usize::MAX);
    let value = "word ".repeat(20_000);
    kv.put(put("a", &value)).await?;
    equal(server.get("a").await?.map(|kv| kv.value == value), Some(true))?;
    let response = kv.put(put("a", &"word ".repeat(1 << 20))).await;
    rejected(
        response,
        Code::ResourceExhausted,
        "grpc: received message after decompression larger than max 2097152",
    )
}
