//! Transactions: compares, branches, nesting and atomicity.

use super::{COMPACTED, FUTURE, assert_invalid, single};
use harness::{
    client::format_keys,
    message::{OPEN, all, bytes, compare, delete, op, put, range},
    prelude::*,
};
use quorate_web::proto::etcdserverpb::{
    compare::{
        CompareResult::{Equal, Greater, Less, NotEqual},
        TargetUnion::{CreateRevision, Lease, ModRevision, Value, Version},
    },
    response_op::Response,
};

/// A transaction with conditions.
fn when(
    compares: impl Into<Vec<Compare>>,
    success: impl Into<Vec<RequestOp>>,
    failure: impl Into<Vec<RequestOp>>,
) -> TxnRequest {
    TxnRequest { compare: compares.into(), success: success.into(), failure: failure.into() }
}

#[tokio::test]
async fn txns_allow_128_compares_and_128_operations_per_branch() -> Result<()> {
    let cluster = single().await?;
    let ops = |count: usize| vec![op(range("a", "")); count];
    let compares = |count: usize| vec![compare("a", Equal, Version(0)); count];
    cluster.txn(when(compares(128), ops(128), ops(128))).await?;
    for txn in [
        when(compares(129), [], []),
        when([], ops(129), []),
        when([], [], ops(129)),
        all([op(all(ops(129)))]),
        // Nested operations count towards the limit of the outer ones.
        when([], [vec![op(all(ops(2)))], ops(126)].concat(), []),
    ] {
        assert_invalid(cluster.txn(txn).await, "etcdserver: too many operations in txn request");
    }
    Ok(())
}

#[tokio::test]
async fn txns_reject_duplicate_keys_except_in_separate_branches() -> Result<()> {
    let cluster = single().await?;
    let a = || op(put("a", ""));
    let duplicate = "etcdserver: duplicate key given in txn request";
    for ops in [
        vec![a(), a()],
        vec![a(), op(delete("a", ""))],
        vec![op(delete("a", "b")), a()],
        vec![a(), op(all([a()]))],
        vec![op(all([op(delete("a", "b"))])), a()],
        vec![op(all([a()])), op(when([], [], [a()]))],
    ] {
        assert_invalid(cluster.txn(all(ops)).await, duplicate);
    }
    assert_invalid(cluster.txn(when([], [], [a(), a()])).await, duplicate);
    cluster.txn(all([op(when([], [a()], [a()]))])).await?;
    cluster.txn(when([], [a()], [a()])).await?;
    assert_eq!(cluster.txn(all([op(delete("a", "")), op(delete("a", "b"))])).await?.responses.len(), 2);
    Ok(())
}

async fn holds(cluster: &Cluster, compares: impl Into<Vec<Compare>>) -> Result<bool, Status> {
    Ok(cluster.txn(when(compares, [], [])).await?.succeeded)
}

#[tokio::test]
async fn compares_treat_missing_keys_as_zero_without_a_value() -> Result<()> {
    let cluster = single().await?;
    cluster.grant(73, 600).await?;
    let created = cluster.set("a", "1").await?;
    cluster.put(PutRequest { lease: 73, ..put("a", "2") }).await?;
    for (result, given, expected) in [
        (Equal, Version(2), true),
        (Greater, Version(1), true),
        (Greater, Version(2), false),
        (Less, Version(3), true),
        (NotEqual, Version(2), false),
        (Equal, CreateRevision(created), true),
        (Equal, ModRevision(created + 1), true),
        (Less, ModRevision(created + 1), false),
        (Equal, Lease(73), true),
        (Equal, Value(bytes("2")), true),
        (Greater, Value(bytes("10")), true),
    ] {
        let found = holds(&cluster, [compare("a", result, given.clone())]).await?;
        assert_eq!(found, expected, "{result:?} {given:?}");
    }
    for (result, given, expected) in [
        (Equal, Version(0), true),
        (Equal, CreateRevision(0), true),
        (Equal, ModRevision(0), true),
        (Equal, Lease(0), true),
        (Greater, CreateRevision(0), false),
        (Equal, Value(bytes("")), false),
        (NotEqual, Value(bytes("1")), false),
    ] {
        let found = holds(&cluster, [compare("none", result, given.clone())]).await?;
        assert_eq!(found, expected, "{result:?} {given:?}");
    }
    assert!(!holds(&cluster, [compare("a", Equal, Version(2)), compare("a", Equal, Version(1))]).await?);
    assert!(holds(&cluster, []).await?);
    let nothing = when([compare("", Equal, Version(0))], [], []);
    assert_invalid(cluster.txn(nothing).await, "etcdserver: key is not provided");
    Ok(())
}

#[tokio::test]
async fn range_compares_must_hold_for_every_key() -> Result<()> {
    let cluster = single().await?;
    for key in ["a", "b", "b"] {
        cluster.set(key, "").await?;
    }
    let over = |end, result, given| Compare { range_end: bytes(end), ..compare("a", result, given) };
    assert!(holds(&cluster, [over("z", Greater, Version(0))]).await?);
    assert!(!holds(&cluster, [over("z", Equal, Version(1))]).await?);
    assert!(holds(&cluster, [over("b", Equal, Version(1))]).await?);
    assert!(holds(&cluster, [over(OPEN, Greater, Version(0))]).await?);
    // An empty range compares like a missing key.
    cluster.delete(delete("a", "z")).await?;
    assert!(holds(&cluster, [over("z", Equal, Version(0))]).await?);
    assert!(!holds(&cluster, [over("z", Greater, Version(0))]).await?);
    Ok(())
}

#[tokio::test]
async fn nested_txns_are_compared_before_anything_is_written() -> Result<()> {
    let cluster = single().await?;
    let inner = when([compare("a", Equal, Value(bytes("1")))], [op(put("b", "yes"))], [op(put("b", "no"))]);
    let response = cluster.txn(all([op(put("a", "1")), op(inner)])).await?;
    let Some(Response::ResponseTxn(inner)) = response.responses[1].response.clone() else {
        bail!("no txn in the response");
    };
    assert_eq!((inner.succeeded, cluster.value("b").await?), (false, "no".to_owned()));
    Ok(())
}

#[tokio::test]
async fn txn_operations_see_the_effects_of_earlier_ones() -> Result<()> {
    let cluster = single().await?;
    cluster.set("a", "0").await?;
    let look = || op(range("a", "z"));
    let ops = [op(put("b", "1")), look(), op(delete("a", "b")), look(), op(all([op(put("c", "1")), look()]))];
    let response = cluster.txn(all(ops)).await?;
    assert_eq!(seen(&response), ["a b", "b", "b c"]);
    Ok(())
}

/// The keys that each range of a transaction returned, in order.
fn seen(response: &TxnResponse) -> Vec<String> {
    let of_op = |response: &Response| match response {
        Response::ResponseRange(range) => vec![format_keys(&range.kvs)],
        Response::ResponseTxn(txn) => seen(txn),
        _ => Vec::new(),
    };
    response.responses.iter().filter_map(|op| op.response.as_ref()).flat_map(of_op).collect()
}

#[tokio::test]
async fn an_invalid_revision_in_a_txn_rolls_it_back() -> Result<()> {
    let cluster = single().await?;
    let revision = cluster.set("a", "0").await?;
    cluster.compact(revision).await?;
    let at = |revision| all([op(put("a", "1")), op(RangeRequest { revision, ..range("a", "") })]);
    assert_rejected(cluster.txn(at(revision + 9)).await, Code::OutOfRange, FUTURE);
    for gone in [revision - 1, -1] {
        assert_rejected(cluster.txn(at(gone)).await, Code::OutOfRange, COMPACTED);
    }
    assert_eq!((cluster.value("a").await?, cluster.revision().await?), ("0".to_owned(), revision));
    Ok(())
}

#[tokio::test]
async fn errors_in_the_branch_not_taken_are_ignored() -> Result<()> {
    let cluster = single().await?;
    let without_lease = || op(PutRequest { lease: 16_031, ..put("a", "") });
    let without_key = || op(PutRequest { ignore_value: true, ..put("b", "") });
    let txn =
        when([compare("a", Greater, Version(0))], [without_lease(), without_key()], [op(put("c", "1"))]);
    assert_eq!((cluster.txn(txn).await?.succeeded, cluster.value("c").await?), (false, "1".to_owned()));
    assert_rejected(
        cluster.txn(all([without_lease()])).await,
        Code::NotFound,
        "etcdserver: requested lease not found",
    );
    assert_invalid(cluster.txn(all([without_key()])).await, "etcdserver: key not found");
    Ok(())
}

#[tokio::test]
async fn empty_txn_operations_are_rejected() -> Result<()> {
    let cluster = single().await?;
    assert_invalid(cluster.txn(all([RequestOp::default()])).await, "etcdserver: key not found");
    Ok(())
}

#[tokio::test]
async fn headers_within_a_txn_contain_only_a_revision() -> Result<()> {
    let cluster = single().await?;
    let response = cluster.txn(all([op(range("a", "")), op(put("a", "")), op(range("a", ""))])).await?;
    let revision = response.header.unwrap_or_default().revision;
    let headers = response.responses.iter().map(|op| match &op.response {
        Some(Response::ResponseRange(range)) => range.header.unwrap_or_default(),
        Some(Response::ResponsePut(put)) => put.header.unwrap_or_default(),
        _ => Default::default(),
    });
    let only = |revision| ResponseHeader { revision, ..ResponseHeader::default() };
    assert_eq!(headers.collect::<Vec<_>>(), [revision - 1, revision, revision].map(only));
    Ok(())
}
