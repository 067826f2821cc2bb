//! The features of the gRPC API.

use super::{
    Feature,
    data::{
        self, ALL,
        Data::{Keys, Leases, Users},
        LEASE_TTL_S, check_count, check_stored, lease, user,
    },
    store::{Cpu, Store},
};
use harness::{
    prelude::*,
    users::{self, Access},
};
use quorate_web::proto::etcdserverpb::{
    compare::{CompareResult, TargetUnion},
    range_request::{SortOrder, SortTarget},
};

/// The default of Kubernetes' clients.
const PAGE_KEYS: i64 = 500;
const TOP_KEYS: usize = 10;
/// The hash of a password costs as much as a thousand other calls.
const USERS_PER_LOGIN: usize = 25;

pub const FEATURES: &[Feature] = &[
    Keys.reads("grpc-get", "single keys", |store| Box::pin(get(store))),
    Keys.reads("grpc-range-all", "all keys", |store| Box::pin(range(store))),
    Keys.reads("grpc-range-count", "their number", |store| Box::pin(count(store))),
    Keys.reads("grpc-range-keys", "without values", |store| Box::pin(keys_only(store))),
    Keys.reads("grpc-range-sorted", "newest first", |store| Box::pin(sorted(store))),
    Keys.reads("grpc-range-top", "the 10 least values", |store| Box::pin(top(store))),
    Keys.reads("grpc-range-filtered", "the updated half", |store| Box::pin(filtered(store))),
    Keys.reads("grpc-range-old", "at an old revision", |store| Box::pin(old(store))),
    Keys.reads("grpc-range-pages", "in pages of 500", |store| Box::pin(pages(store))),
    Keys.reads("grpc-range-stream", "as a stream", |store| Box::pin(stream(store))),
    Keys.adds("grpc-put", "single keys", |store| Box::pin(put(store))),
    Keys.adds("grpc-txn", "compare and put", |store| Box::pin(txn(store))),
    Keys.reads("grpc-watch-old", "the whole history", |store| Box::pin(watch_old(store, false))),
    Keys.reads("grpc-watch-previous", "with prev_kv", |store| Box::pin(watch_old(store, true))),
    Keys.reads("grpc-watch-create", "create and cancel", |store| Box::pin(watch_create(store))),
    Keys.reads("grpc-status", "of the member", |store| Box::pin(status(store))),
    Keys.reads("grpc-members", "their list", |store| Box::pin(members(store))),
    Keys.reads("grpc-hashkv", "of the history", |store| Box::pin(hash_kv(store))),
    Keys.reads("grpc-hash", "of the store", |store| Box::pin(hash(store))),
    Keys.reads("grpc-snapshot", "the stream", |store| Box::pin(snapshot(store))),
    Keys.removes("grpc-compact", "the whole history", |store| Box::pin(store.once(compact(store)))),
    Keys.removes("grpc-defragment", "after a compaction", |store| Box::pin(defragment(store))),
    Keys.removes("grpc-delete", "all keys as a range", |store| Box::pin(delete(store))),
    Leases.adds("grpc-lease-grant", "new leases", |store| Box::pin(grant(store))),
    Leases.reads("grpc-lease-list", "all leases", |store| Box::pin(list_leases(store))),
    Leases.reads("grpc-lease-ttl", "each with its key", |store| Box::pin(time_to_live(store))),
    Leases.reads("grpc-lease-renew", "each on a new stream", |store| Box::pin(renew(store))),
    Leases.removes("grpc-lease-revoke", "each with its key", |store| Box::pin(revoke(store))),
    Users.adds("grpc-user-add", "each with a role", |store| Box::pin(add_users(store))),
    Users.reads("grpc-user-get", "each user", |store| Box::pin(get_users(store))),
    Users.reads("grpc-user-list", "all users", |store| Box::pin(list_users(store))),
    Users.removes("grpc-user-delete", "each user", |store| Box::pin(delete_users(store))),
    Users.adds("grpc-login", "with a password", |store| Box::pin(login(store))),
    Users.adds("grpc-role-add", "each with a permission", |store| Box::pin(add_roles(store))),
    Users.reads("grpc-role-list", "all roles", |store| Box::pin(list_roles(store))),
    Users.removes("grpc-role-delete", "each role", |store| Box::pin(delete_roles(store))),
];

fn all() -> RangeRequest {
    message::range(ALL[0], ALL[1])
}

fn ordered(order: SortOrder, target: SortTarget) -> RangeRequest {
    RangeRequest { sort_order: order.into(), sort_target: target.into(), ..all() }
}

async fn get(store: &Store) -> Result<Cpu> {
    let get = async |number: usize| {
        let (key, value) = &store.drawn.pairs[number];
        ensure!(store.get(key).await?.is_some_and(|kv| kv.value == value), "{key} has a wrong value");
        Ok(())
    };
    store.calls(get).await
}

async fn range(store: &Store) -> Result<Cpu> {
    store.repeat(async || store.drawn.check_kvs(&store.range(all()).await?.kvs)).await
}

async fn count(store: &Store) -> Result<Cpu> {
    store.repeat(async || check_stored(store, ALL[0], store.drawn.pairs.len()).await).await
}

async fn keys_only(store: &Store) -> Result<Cpu> {
    let read = async || {
        let kvs = store.range(RangeRequest { keys_only: true, ..all() }).await?.kvs;
        ensure!(kvs.iter().map(|kv| &kv.key).eq(store.drawn.sorted.keys()), "the keys are wrong");
        Ok(())
    };
    store.repeat(read).await
}

async fn sorted(store: &Store) -> Result<Cpu> {
    let read = async || {
        let kvs = store.range(ordered(SortOrder::Descend, SortTarget::Mod)).await?.kvs;
        ensure!(kvs.is_sorted_by_key(|kv| -kv.mod_revision), "the keys are not sorted");
        check_count("keys", kvs.len(), store.drawn.pairs.len())
    };
    store.repeat(read).await
}

async fn top(store: &Store) -> Result<Cpu> {
    let mut values: Vec<_> = store.drawn.sorted.values().collect();
    values.select_nth_unstable(TOP_KEYS).0.sort_unstable();
    let read = async || {
        let request =
            RangeRequest { limit: TOP_KEYS as i64, ..ordered(SortOrder::Ascend, SortTarget::Value) };
        let kvs = store.range(request).await?.kvs;
        ensure!(
            kvs.iter().map(|kv| &kv.value).eq(values[..TOP_KEYS].iter().copied()),
            "the values are wrong"
        );
        Ok(())
    };
    store.repeat(read).await
}

async fn filtered(store: &Store) -> Result<Cpu> {
    let request = RangeRequest { min_mod_revision: store.drawn.old_revision + 1, ..all() };
    let updated = store.drawn.puts - store.drawn.pairs.len();
    store.repeat(async || check_count("keys", store.range(request.clone()).await?.kvs.len(), updated)).await
}

async fn old(store: &Store) -> Result<Cpu> {
    let read = async || {
        let kvs = store.range(RangeRequest { revision: store.drawn.old_revision, ..all() }).await?.kvs;
        check_count(
            "first versions",
            kvs.iter().filter(|kv| kv.version == 1).count(),
            store.drawn.pairs.len(),
        )
    };
    store.repeat(read).await
}

async fn pages(store: &Store) -> Result<Cpu> {
    let read = async || {
        let (mut request, mut kvs) = (RangeRequest { limit: PAGE_KEYS, ..all() }, Vec::new());
        loop {
            let page = store.range(request.clone()).await?;
            request.key = [&page.kvs.last().context("a page is empty")?.key[..], b"\0"].concat().into();
            kvs.extend(page.kvs);
            if !page.more {
                return store.drawn.check_kvs(&kvs);
            }
        }
    };
    store.repeat(read).await
}

async fn stream(store: &Store) -> Result<Cpu> {
    let read = async || {
        let (mut parts, mut kvs) = (store.kv().range_stream(all()).await?.into_inner(), Vec::new());
        while let Some(part) = parts.message().await? {
            kvs.extend(part.range_response.unwrap_or_default().kvs);
        }
        store.drawn.check_kvs(&kvs)
    };
    store.repeat(read).await
}

async fn put(store: &Store) -> Result<Cpu> {
    let put = async |number| Ok(store.put(store.drawn.put("/put", number)).await.map(drop)?);
    let cpu = store.calls(put).await?;
    check_stored(store, "/put/", store.drawn.calls).await.map(|()| cpu)
}

async fn txn(store: &Store) -> Result<Cpu> {
    let create = async |number| {
        let put = store.drawn.put("/txn", number);
        let is_new =
            message::compare(str::from_utf8(&put.key)?, CompareResult::Equal, TargetUnion::Version(0));
        let txn = TxnRequest { compare: vec![is_new], ..message::all([message::op(put)]) };
        ensure!(store.txn(txn).await?.succeeded, "a comparison has failed");
        Ok(())
    };
    store.calls(create).await
}

async fn watch_old(store: &Store, prev_kv: bool) -> Result<Cpu> {
    let request = WatchCreateRequest { start_revision: 1, prev_kv, ..message::watch(ALL[0], ALL[1]) };
    let updates = if prev_kv { store.drawn.puts - store.drawn.pairs.len() } else { 0 };
    let watch = async {
        let events = store.watch(request).await?.0.events(store.drawn.puts).await?;
        check_count("events", events.len(), store.drawn.puts)?;
        check_count("previous values", events.iter().filter(|event| event.prev_kv.is_some()).count(), updates)
    };
    store.once(watch).await
}

async fn watch_create(store: &Store) -> Result<Cpu> {
    let (mut watcher, _) = store.watch(message::watch("none", "")).await?;
    let watch = async {
        let mut ids = Vec::new();
        for (key, _) in &store.drawn.pairs[..store.drawn.calls] {
            watcher.create(message::watch(key, ""));
            let response = watcher.next().await?;
            ensure!(response.created && !response.canceled, "a watch was not created");
            ids.push(response.watch_id);
        }
        for id in ids {
            watcher.cancel(id);
            ensure!(watcher.next().await?.canceled, "a watch was not cancelled");
        }
        Ok(())
    };
    store.once(watch).await
}

async fn status(store: &Store) -> Result<Cpu> {
    let status = async |_| {
        ensure!(store.status().await?.leader != 0, "the status names no leader");
        Ok(())
    };
    store.calls(status).await
}

async fn members(store: &Store) -> Result<Cpu> {
    let list = async |_| {
        let list = store.members().member_list(MemberListRequest { linearizable: true }).await?;
        check_count("members", list.into_inner().members.len(), 1)
    };
    store.calls(list).await
}

async fn hash_kv(store: &Store) -> Result<Cpu> {
    let revision = store.revision().await?;
    let hash = async {
        let response = store.maintenance().hash_kv(HashKvRequest { revision }).await?.into_inner();
        ensure!(response.hash != 0 && response.hash_revision == revision, "a wrong hash: {response:?}");
        Ok(())
    };
    store.once(hash).await
}

async fn hash(store: &Store) -> Result<Cpu> {
    let hash = async {
        ensure!(store.maintenance().hash(HashRequest {}).await?.into_inner().hash != 0, "the hash is 0");
        Ok(())
    };
    store.once(hash).await
}

async fn snapshot(store: &Store) -> Result<Cpu> {
    let value_bytes: usize = store.drawn.sorted.values().map(|value| value.len()).sum();
    let read = async {
        let (mut parts, mut bytes) =
            (store.maintenance().snapshot(SnapshotRequest {}).await?.into_inner(), 0);
        while let Some(part) = parts.message().await? {
            bytes += part.blob.len();
        }
        ensure!(bytes > value_bytes, "the snapshot has only {bytes} bytes");
        Ok(())
    };
    store.once(read).await
}

async fn compact(store: &Store) -> Result<()> {
    // A server rejects a second compaction at the same revision.
    store.compact_physically(store.set("/compacted", "").await?).await?;
    let old = store.range(RangeRequest { revision: store.drawn.old_revision, ..all() }).await;
    ensure!(old.is_err_and(|status| status.code() == Code::OutOfRange), "an old revision is still readable");
    Ok(())
}

async fn defragment(store: &Store) -> Result<Cpu> {
    compact(store).await?;
    let defragment = async { Ok(store.maintenance().defragment(DefragmentRequest {}).await.map(drop)?) };
    let cpu = store.once(defragment).await?;
    check_stored(store, ALL[0], store.drawn.pairs.len()).await.map(|()| cpu)
}

async fn delete(store: &Store) -> Result<Cpu> {
    let delete = async {
        let deleted = store.delete(message::delete(ALL[0], ALL[1])).await?.deleted;
        check_count("deleted keys", deleted, store.drawn.pairs.len())
    };
    store.once(delete).await
}

async fn grant(store: &Store) -> Result<Cpu> {
    let grant = async |_| {
        ensure!(store.grant(0, LEASE_TTL_S).await?.ttl == LEASE_TTL_S, "a lease has a wrong time to live");
        Ok(())
    };
    store.calls(grant).await
}

async fn list_leases(store: &Store) -> Result<Cpu> {
    let list = async || {
        let list = store.leases().lease_leases(LeaseLeasesRequest {}).await?;
        check_count("leases", list.into_inner().leases.len(), store.drawn.calls)
    };
    store.repeat(list).await
}

async fn time_to_live(store: &Store) -> Result<Cpu> {
    store
        .calls(async |number| check_count("keys", store.time_to_live(lease(number)).await?.keys.len(), 1))
        .await
}

async fn renew(store: &Store) -> Result<Cpu> {
    let renew = async |number| {
        ensure!(store.keep_alive(lease(number)).await?.ttl > 0, "a lease was not renewed");
        Ok(())
    };
    store.calls(renew).await
}

async fn revoke(store: &Store) -> Result<Cpu> {
    let cpu = store.calls(async |number| Ok(store.revoke(lease(number)).await.map(drop)?)).await?;
    check_stored(store, ALL[0], 0).await.map(|()| cpu)
}

async fn user_count(store: &Store) -> Result<usize> {
    Ok(store.auth().user_list(AuthUserListRequest {}).await?.into_inner().users.len())
}

async fn role_count(store: &Store) -> Result<usize> {
    Ok(store.auth().role_list(AuthRoleListRequest {}).await?.into_inner().roles.len())
}

/// Measures one call for each drawn user, and checks that each adds or removes one user or role.
async fn change_each(store: &Store, change: impl AsyncFn(usize) -> Result<()>) -> Result<Cpu> {
    let total = async || anyhow::Ok(user_count(store).await? + role_count(store).await?);
    let before = total().await?;
    let cpu = store.each(store.drawn.users, change).await?;
    check_count("changes", total().await?.abs_diff(before), store.drawn.users).map(|()| cpu)
}

async fn add_users(store: &Store) -> Result<Cpu> {
    change_each(store, async |number| data::add_user(store, &format!("new-{number}"), &user(number)).await)
        .await
}

/// The other rows expect no authentication, so it ends afterwards.
async fn login(store: &Store) -> Result<Cpu> {
    let root = store.with_token(&users::enable(store).await?);
    let login = async |_| {
        ensure!(!store.token("root", users::PASSWORD).await?.is_empty(), "a login has returned no token");
        Ok(())
    };
    let cpu = store.each(store.drawn.users.div_ceil(USERS_PER_LOGIN), login).await?;
    root.auth().auth_disable(AuthDisableRequest {}).await?;
    Ok(cpu)
}

async fn get_users(store: &Store) -> Result<Cpu> {
    let get = async |number| {
        let found = store.auth().user_get(AuthUserGetRequest { name: user(number) }).await?;
        check_count("roles", found.into_inner().roles.len(), 1)
    };
    store.each(store.drawn.users, get).await
}

async fn list_users(store: &Store) -> Result<Cpu> {
    store.repeat(async || check_count("users", user_count(store).await?, store.drawn.users)).await
}

async fn delete_users(store: &Store) -> Result<Cpu> {
    let request = |number| AuthUserDeleteRequest { name: user(number) };
    change_each(store, async |number| Ok(store.auth().user_delete(request(number)).await.map(drop)?)).await
}

async fn add_roles(store: &Store) -> Result<Cpu> {
    let add =
        async |number| users::add_role(store, &format!("new-{number}"), Access::Read, ALL[0], ALL[1]).await;
    change_each(store, add).await
}

async fn list_roles(store: &Store) -> Result<Cpu> {
    store.repeat(async || check_count("roles", role_count(store).await?, store.drawn.users)).await
}

async fn delete_roles(store: &Store) -> Result<Cpu> {
    let request = |number| AuthRoleDeleteRequest { role: user(number) };
    change_each(store, async |number| Ok(store.auth().role_delete(request(number)).await.map(drop)?)).await
}
