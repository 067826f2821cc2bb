//! Transactions: compares, branches, nesting and atomicity.

use super::{
    Outcome, Setup, TestServer, claims, equal, format_keys,
    message::{OPEN, all, bytes, compare, delete, op, put, range},
    rejected,
};
use quorate_web::proto::etcdserverpb::{
    Compare, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
    compare::{
        CompareResult::{Equal, Greater, Less, NotEqual},
        TargetUnion::{CreateRevision, Lease, ModRevision, Value, Version},
    },
    response_op::Response,
};
use tonic::Code;

claims![
    Setup::Shared => [
        txns_allow_128_compares_and_128_operations_per_branch,
        txns_reject_duplicate_keys_except_in_separate_branches,
        compares_treat_missing_keys_as_zero_without_a_value,
        range_compares_must_hold_for_every_key,
        nested_txns_are_compared_before_anything_is_written,
        txn_operations_see_the_effects_of_earlier_ones,
        an_invalid_revision_in_a_txn_rolls_it_back,
        errors_in_the_branch_not_taken_are_ignored,
        empty_txn_operations_are_rejected,
        headers_within_a_txn_contain_only_a_revision,
    ],
];

/// A transaction with conditions.
fn when(
    compares: impl Into<Vec<Compare>>,
    success: impl Into<Vec<RequestOp>>,
    failure: impl Into<Vec<RequestOp>>,
) -> TxnRequest {
    TxnRequest { compare: compares.into(), success: success.into(), failure: failure.into() }
}

async fn txns_allow_128_compares_and_128_operations_per_branch(server: &mut TestServer) -> Outcome {
    let ops = |count: usize| vec![op(range("a", "")); count];
    let compares = |count: usize| vec![compare("a", Equal, Version(0)); count];
    server.txn(when(compares(128), ops(128), ops(128))).await?;
    for txn in [
        when(compares(129), [], []),
        when([], ops(129), []),
        when([], [], ops(129)),
        all([op(all(ops(129)))]),
        // Nested operations count towards the limit of the outer ones.
        when([], [vec![op(all(ops(2)))], ops(126)].concat(), []),
    ] {
        rejected(
            server.txn(txn).await,
            Code::InvalidArgument,
            "etcdserver: too many operations in txn request",
        )?;
    }
    Ok(())
}

async fn txns_reject_duplicate_keys_except_in_separate_branches(server: &mut TestServer) -> Outcome {
    let a = || op(put("a", ""));
    for ops in [
        vec![a(), a()],
        vec![a(), op(delete("a", ""))],
        vec![op(delete("a", "b")), a()],
        vec![a(), op(all([a()]))],
        vec![op(all([op(delete("a", "b"))])), a()],
        vec![op(all([a()])), op(when([], [], [a()]))],
    ] {
        rejected(
            server.txn(all(ops)).await,
            Code::InvalidArgument,
            "etcdserver: duplicate key given in txn request",
        )?;
    }
    rejected(
        server.txn(when([], [], [a(), a()])).await,
        Code::InvalidArgument,
        "etcdserver: duplicate key given in txn request",
    )?;
    server.txn(all([op(when([], [a()], [a()]))])).await?;
    server.txn(when([], [a()], [a()])).await?;
    equal(server.txn(all([op(delete("a", "")), op(delete("a", "b"))])).await?.responses.len(), 2)
}

async fn holds(server: &TestServer, compares: impl Into<Vec<Compare>>) -> Result<bool, tonic::Status> {
    Ok(server.txn(when(compares, [], [])).await?.succeeded)
}

async fn compares_treat_missing_keys_as_zero_without_a_value(server: &mut TestServer) -> Outcome {
    server.grant(73, 600).await?;
    let created = server.set("a", "1").await?;
    server.put(PutRequest { lease: 73, ..put("a", "2") }).await?;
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
        let found = holds(server, [compare("a", result, given.clone())]).await?;
        equal((result, &given, found), (result, &given, expected))?;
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
        let found = holds(server, [compare("none", result, given.clone())]).await?;
        equal((result, &given, found), (result, &given, expected))?;
    }
    equal(holds(server, [compare("a", Equal, Version(2)), compare("a", Equal, Version(1))]).await?, false)?;
    equal(holds(server, []).await?, true)?;
    let nothing = when([compare("", Equal, Version(0))], [], []);
    rejected(server.txn(nothing).await, Code::InvalidArgument, "etcdserver: key is not provided")
}

async fn range_compares_must_hold_for_every_key(server: &mut TestServer) -> Outcome {
    for key in ["a", "b", "b"] {
        server.set(key, "").await?;
    }
    let over = |end, result, given| Compare { range_end: bytes(end), ..compare("a", result, given) };
    equal(holds(server, [over("z", Greater, Version(0))]).await?, true)?;
    equal(holds(server, [over("z", Equal, Version(1))]).await?, false)?;
    equal(holds(server, [over("b", Equal, Version(1))]).await?, true)?;
    equal(holds(server, [over(OPEN, Greater, Version(0))]).await?, true)?;
    // An empty range compares like a missing key.
    server.delete(delete("a", "z")).await?;
    equal(holds(server, [over("z", Equal, Version(0))]).await?, true)?;
    equal(holds(server, [over("z", Greater, Version(0))]).await?, false)
}

async fn nested_txns_are_compared_before_anything_is_written(server: &mut TestServer) -> Outcome {
    let inner = when([compare("a", Equal, Value(bytes("1")))], [op(put("b", "yes"))], [op(put("b", "no"))]);
    let response = server.txn(all([op(put("a", "1")), op(inner)])).await?;
    let Some(Response::ResponseTxn(inner)) = response.responses[1].response.clone() else {
        return Err("no txn in the response".into());
    };
    equal((inner.succeeded, server.value("b").await?), (false, "no".to_owned()))
}

async fn txn_operations_see_the_effects_of_earlier_ones(server: &mut TestServer) -> Outcome {
    server.set("a", "0").await?;
    let look = || op(range("a", "z"));
    let ops = [op(put("b", "1")), look(), op(delete("a", "b")), look(), op(all([op(put("c", "1")), look()]))];
    let response = server.txn(all(ops)).await?;
    equal(seen(&response), ["a b", "b", "b c"])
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

async fn an_invalid_revision_in_a_txn_rolls_it_back(server: &mut TestServer) -> Outcome {
    let revision = server.set("a", "0").await?;
    server.compact(revision).await?;
    let at = |revision| all([op(put("a", "1")), op(RangeRequest { revision, ..range("a", "") })]);
    rejected(
        server.txn(at(revision + 9)).await,
        Code::OutOfRange,
        "etcdserver: mvcc: required revision is a future revision",
    )?;
    for gone in [revision - 1, -1] {
        rejected(
            server.txn(at(gone)).await,
            Code::OutOfRange,
            "etcdserver: mvcc: required revision has been compacted",
        )?;
    }
    equal((server.value("a").await?, server.revision().await?), ("0".to_owned(), revision))
}

async fn errors_in_the_branch_not_taken_are_ignored(server: &mut TestServer) -> Outcome {
    let without_lease = || op(PutRequest { lease: 16_031, ..put("a", "") });
    let without_key = || op(PutRequest { ignore_value: true, ..put("b", "") });
    let txn =
        when([compare("a", Greater, Version(0))], [without_lease(), without_key()], [op(put("c", "1"))]);
    equal((server.txn(txn).await?.succeeded, server.value("c").await?), (false, "1".to_owned()))?;
    rejected(
        server.txn(all([without_lease()])).await,
        Code::NotFound,
        "etcdserver: requested lease not found",
    )?;
    rejected(server.txn(all([without_key()])).await, Code::InvalidArgument, "etcdserver: key not found")
}

async fn empty_txn_operations_are_rejected(server: &mut TestServer) -> Outcome {
    rejected(
        server.txn(all([RequestOp::default()])).await,
        Code::InvalidArgument,
        "etcdserver: key not found",
    )
}

async fn headers_within_a_txn_contain_only_a_revision(server: &mut TestServer) -> Outcome {
    let response = server.txn(all([op(range("a", "")), op(put("a", "")), op(range("a", ""))])).await?;
    let revision = response.header.unwrap_or_default().revision;
    let headers = response.responses.iter().map(|op| match &op.response {
        Some(Response::ResponseRange(range)) => range.header.unwrap_or_default(),
        Some(Response::ResponsePut(put)) => put.header.unwrap_or_default(),
        _ => Default::default(),
    });
    let headers: Vec<_> = headers.collect();
    equal(
        headers.iter().map(|header| header.revision).collect::<Vec<_>>(),
        [revision - 1, revision, revision],
    )?;
    equal(
        headers.iter().map(|header| header.cluster_id + header.member_id + header.raft_term).sum::<u64>(),
        0,
    )
}
