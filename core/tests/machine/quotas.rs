//! Quotas of prefixes.

use crate::machine::member::{Member, delete, hex, limits, put, settings, then};
use quorate_core::cluster::feature_level::FeatureLevel;
use quorate_core::command::{
    Command, Compact, DeleteRange, LeaseGrant, LeaseRevoke, Op, Put, RequestError, SizeLimit,
};
use quorate_core::kv::auth::{AuthChange, Caller, Permission, PermissionKind};
use quorate_core::kv::quota::{ExceededLimit, PUT_BYTES, Quota, QuotaChange, Rate};
use quorate_core::machine::{Machine, check_and_prepare};
use quorate_core::storage::RowOp;
use quorate_core::types::{KeyRange, LeaseId, MemberId};
use quorate_core::v2;

fn keys(prefix: &'static str, keys: u64) -> Quota {
    Quota { prefix: prefix.into(), keys: Some(keys), ..Quota::default() }
}

fn set(quota: Quota) -> Command {
    Command::Quota(QuotaChange::Set(quota))
}

fn with(quotas: impl IntoIterator<Item = Quota>) -> Member {
    let mut member = Member::new(10);
    quotas.into_iter().for_each(|quota| drop(member.apply(&set(quota)).unwrap()));
    member
}

/// The prefix and the limit that reject a command; `None` if it is applied.
fn rejection(member: &mut Member, caller: Caller, command: &Command) -> Option<(String, ExceededLimit)> {
    match member.apply_for(caller, command) {
        Ok(_) => None,
        Err(RequestError::QuotaExceeded(of)) => {
            Some((String::from_utf8(of.prefix.to_vec()).unwrap(), of.limit))
        }
        Err(other) => panic!("{other:?}"),
    }
}

fn write(member: &mut Member, key: &str, value: &str) -> Option<(String, ExceededLimit)> {
    rejection(member, Caller::Anonymous, &Command::Put(put(key, value)))
}

fn txn(member: &mut Member, ops: Vec<Op>) -> Option<(String, ExceededLimit)> {
    rejection(member, Caller::Anonymous, &Command::Txn(then(ops)))
}

fn restart(member: &mut Member) {
    member.persist();
    member.machine = Machine::open(settings(limits(10)), member.store.clone()).unwrap();
}

#[test]
fn each_quota_around_a_key_applies_and_no_other() {
    let mut member = with([keys("a/", 3), keys("a/b/", 1), keys("a/b/c/", 9), keys("a0", 0)]);
    assert_eq!(write(&mut member, "a/b/1", ""), None);
    assert_eq!(write(&mut member, "a/b/c/1", ""), Some(("a/b/".into(), ExceededLimit::Keys(1))));
    for key in ["a/c", "a/a", "a/b/1", "a", "a1", "b"] {
        assert_eq!(write(&mut member, key, ""), None, "{key}");
    }
    assert_eq!(write(&mut member, "a/z", ""), Some(("a/".into(), ExceededLimit::Keys(3))));
    member.apply(&set(Quota { prefix: "a/".into(), ..Quota::default() })).unwrap();
    assert_eq!(write(&mut member, "a/z", ""), None);
}

#[test]
fn the_limit_of_bytes_is_exact_and_a_prefix_above_it_may_shrink() {
    let value = "v".repeat(1_000);
    let mut member = with([]);
    write(&mut member, "a/1", &value);
    let bytes = member.machine.view().live_bytes();
    let limited = |bytes| set(Quota { prefix: "a/".into(), bytes: Some(bytes), ..Quota::default() });
    member.apply(&limited(2 * bytes)).unwrap();
    assert_eq!(
        write(&mut member, "a/2", &(value.clone() + "v")),
        Some(("a/".into(), ExceededLimit::Bytes(2 * bytes)))
    );
    assert_eq!(write(&mut member, "a/2", &value), None);
    member.apply(&limited(10)).unwrap();
    assert_eq!(write(&mut member, "a/1", &value[1..]), None);
    assert!(write(&mut member, "a/1", &value).is_some());
    assert_eq!(txn(&mut member, vec![Op::DeleteRange(delete("a/1"))]), None);
}

#[test]
fn a_txn_is_judged_by_its_result_and_is_rejected_as_a_whole() {
    let mut member = with([keys("a/", 2)]);
    let puts = |keys: &[&str]| Vec::from_iter(keys.iter().map(|key| Op::Put(put(key, ""))));
    assert!(
        txn(&mut member, vec![Op::Put(put("b", "")), Op::Txn(then(puts(&["a/1", "a/2", "a/3"])))]).is_some()
    );
    assert_eq!(member.machine.view().key_count(), 0);
    assert_eq!(txn(&mut member, puts(&["a/1", "a/2"])), None);
    let up_to_2 = DeleteRange { range: KeyRange { key: "a".into(), end: "a/2".into() }, prev_kv: false };
    let twice = vec![Op::DeleteRange(delete("a/1")), Op::DeleteRange(up_to_2)];
    assert!(
        txn(&mut member, [twice.clone(), puts(&["a/3", "a/4"])].concat()).is_some(),
        "a key is freed once"
    );
    assert_eq!(txn(&mut member, [puts(&["a/3"]), twice].concat()), None);
}

#[test]
fn written_bytes_count_kept_values_and_survive_a_compaction_and_a_restart() {
    let rate = Rate { bytes: 5 * (PUT_BYTES + 110), period_s: 60 };
    let quota = Quota { prefix: "a".into(), written: Some(rate), ..Quota::default() };
    let mut member = with([quota.clone()]);
    assert_eq!(write(&mut member, "a", &"v".repeat(100)), None);
    let keep = Command::Put(Put { ignore_value: true, ..put("a", "") });
    member.apply(&keep).unwrap();
    let revision = member.machine.view().revision();
    member.apply(&Command::Compact(Compact { revision, physical: false })).unwrap();
    member.apply(&keep).unwrap();
    restart(&mut member);
    let kept = [(); 3].map(|()| rejection(&mut member, Caller::Anonymous, &keep));
    assert_eq!(kept, [None, None, Some(("a".into(), ExceededLimit::Written(rate)))]);
    assert!(member.machine.view().check_quotas(&keep).is_err(), "the flood stays out of the log");
    member.apply(&set(Quota { keys: Some(5), ..quota })).unwrap();
    assert!(write(&mut member, "a", "").is_some(), "the period continues");
    member.apply(&Command::DeleteRange(delete("a"))).unwrap();
}

#[test]
fn a_txn_that_deletes_and_puts_one_key_counts_in_its_order_also_after_a_restart() {
    let written = Some(Rate { bytes: 10_000, period_s: 60 });
    let mut member = with([Quota { written, ..keys("a/", 1) }]);
    write(&mut member, "a/1", &"v".repeat(100));
    let range = KeyRange { key: "a/".into(), end: "\0".into() };
    let delete_all = || Op::DeleteRange(DeleteRange { range: range.clone(), prev_kv: false });
    let keep = Op::Put(Put { ignore_value: true, ..put("a/1", "") });
    assert_eq!(txn(&mut member, vec![delete_all(), keep]), None);
    let both = ["a/2", "a/3"].map(|key| Op::Put(put(key, "")));
    assert!(txn(&mut member, [vec![delete_all()], both.to_vec()].concat()).is_some());
    assert_eq!(txn(&mut member, [both.to_vec(), vec![delete_all()]].concat()), None);
    let counted = |member: &Member| member.machine.view().quota_usage().next().unwrap().written;
    let before = counted(&member);
    restart(&mut member);
    assert_eq!(counted(&member), before);
}

#[test]
fn v2_nodes_and_their_directories_count_like_keys() {
    let mut member = with([keys("/a/", 3)]);
    let mut set_node = |path: &str, condition| {
        let write =
            v2::Write { value: "v".into(), is_directory: false, ttl_s: None, refresh: false, condition };
        let request =
            v2::Request { path: v2::NodePath::parse(path).unwrap(), change: v2::Change::Write(write) };
        rejection(&mut member, Caller::Anonymous, &Command::V2(request)).is_none()
    };
    assert!(!set_node("/a/1/2/3/4", v2::Condition::Set));
    assert!(set_node("/a/1/2", v2::Condition::Set) && set_node("/a", v2::Condition::CreateInOrder));
    assert!(!set_node("/a", v2::Condition::CreateInOrder));
    assert!(set_node("/a/1/2", v2::Condition::Update) && set_node("/ab/1", v2::Condition::Set));
    assert!(write(&mut member, "/a/v3", "").is_some());
}

#[test]
fn the_quota_of_its_keys_limits_the_leases_of_a_user() {
    let mut member = with([keys("a/", 2), keys("a/inner/", 0), keys("b/", 100)]);
    let mut changes = vec![
        AuthChange::AddUser { name: "root".into(), password_hash: None },
        AuthChange::GrantRole { user: "root".into(), role: "root".into() },
    ];
    for (name, kind) in [("writer", PermissionKind::Write), ("reader", PermissionKind::Read)] {
        let permission = Permission { kind, range: KeyRange { key: "a/".into(), end: "a0".into() } };
        changes.extend([
            AuthChange::AddRole { name: name.into() },
            AuthChange::GrantPermission { role: name.into(), permission },
            AuthChange::AddUser { name: name.into(), password_hash: None },
            AuthChange::GrantRole { user: name.into(), role: name.into() },
        ]);
    }
    changes.push(AuthChange::Enable { token_key: "key".into() });
    changes.into_iter().for_each(|change| drop(member.apply(&Command::Auth(change)).unwrap()));
    let view = member.machine.view();
    let [root, writer, reader] =
        ["root", "writer", "reader"].map(|name| Caller::User(view.auth().user(name).unwrap().id));
    let grant = |member: &mut Member, caller, id| {
        rejection(member, caller, &Command::LeaseGrant(LeaseGrant { lease: LeaseId(id), ttl_s: 60 }))
    };
    for (caller, first) in [(writer, 10), (reader, 20)] {
        assert_eq!([0, 1].map(|more| grant(&mut member, caller, first + more)), [None, None]);
        restart(&mut member);
        assert_eq!(grant(&mut member, caller, first + 2), Some(("a/".into(), ExceededLimit::Leases(2))));
        member.apply_for(root, &Command::LeaseRevoke(LeaseRevoke { lease: LeaseId(first) })).unwrap();
        assert_eq!(grant(&mut member, caller, first + 2), None);
    }
    assert!((1..5).all(|id| grant(&mut member, root, id).is_none()));
    assert!(matches!(member.apply_for(writer, &set(keys("a/", 9))), Err(RequestError::Auth(_))));
}

#[test]
fn a_quota_needs_its_feature_level_and_a_short_prefix() {
    let view = Member::new(10).machine.view();
    assert_eq!(view.feature_levels().cluster(), FeatureLevel::FIRST);
    let prepared =
        check_and_prepare(&view, MemberId(1), Caller::Anonymous, &set(keys("a/", 1)), 0, usize::MAX);
    assert_eq!(prepared, Err(RequestError::UpgradeNotFinalized));
    let long = |number: u16, bytes| Quota { prefix: format!("{number:0bytes$}").into(), ..keys("", 1) };
    assert_eq!(view.check_sizes(&set(long(0, 1_025))), Err(RequestError::TooLarge(&SizeLimit::QUOTA_PREFIX)));
    let full = with((0..1_024).map(|number| long(number, 960))).machine.view();
    assert_eq!(full.check_sizes(&set(keys("a/", 1))), Err(RequestError::TooLarge(&SizeLimit::QUOTAS)));
    assert!(full.check_sizes(&set(long(7, 960))).is_ok(), "a known prefix can be changed");
}

/// Members of two releases compare the digest, and a later release reads the rows.
#[test]
fn the_rows_and_the_digest_of_quotas_never_change() {
    let mut member = with([Quota { written: Some(Rate { bytes: 900, period_s: 60 }), ..keys("a/", 5) }]);
    write(&mut member, "a/1", "v");
    member.apply(&Command::Quota(QuotaChange::Tick)).unwrap();
    let rows = member.commits.iter().flat_map(|(_, batch)| &batch.rows).filter_map(|row| match row {
        RowOp::Put { key, value, .. } if key.starts_with(b"quota") => {
            Some(format!("{} {}\n", key.escape_ascii(), hex(value)))
        }
        _ => None,
    });
    insta::assert_snapshot!(format!("{}{:032x}", rows.collect::<String>(), member.machine.view().digest()));
}
