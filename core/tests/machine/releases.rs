//! Members of two releases compare their digests while a cluster is upgraded.

use crate::machine::member::{Member, delete, get, put, then};
use quorate_core::command::{
    Alarm, AlarmChange, AlarmKind, Command, Compact, LeaseGrant, MemberAttributes, Op, Put,
};
use quorate_core::consensus::Payload;
use quorate_core::kv::auth::{AuthChange, Caller, Permission, PermissionKind};
use quorate_core::types::{KeyRange, LeaseId, MemberId, Revision};
use quorate_core::v2;

/// If this digest changes, members that are upgraded first differ from the others, and one side counts as
/// diverged. Such a change may take effect only once every member runs a release that supports it:
/// docs/design/storage.md, "Upgrades".
#[test]
fn the_same_commands_give_the_same_digest_in_every_release() {
    insta::assert_snapshot!(digest_after_commands(Member::new(10)), @"1d48a57a725891e21d3f9406db7c2fbf");
    let mut chained = Member::new(10);
    chained.apply_payload(Payload::Begin(1));
    insta::assert_snapshot!(digest_after_commands(chained), @"2ba797250d8dccea00a83fcc6cc76f64");
}

fn digest_after_commands(mut member: Member) -> String {
    let write = v2::Write {
        value: "v".into(),
        is_directory: false,
        ttl_s: None,
        refresh: false,
        condition: v2::Condition::Set,
    };
    let range = KeyRange { key: "a".into(), end: "b".into() };
    let auth = [
        AuthChange::AddUser { name: "root".into(), password_hash: Some("hash".into()) },
        AuthChange::GrantRole { user: "root".into(), role: "root".into() },
        AuthChange::AddRole { name: "app".into() },
        AuthChange::GrantPermission {
            role: "app".into(),
            permission: Permission { kind: PermissionKind::Read, range },
        },
        AuthChange::Enable { token_key: "key".into() },
    ];
    let commands = [
        Command::Put(put("a", "1")),
        Command::LeaseGrant(LeaseGrant { lease: LeaseId(7), ttl_s: 60 }),
        Command::Txn(then(vec![
            Op::Put(Put { lease: LeaseId(7), ..put("b", "2") }),
            Op::Range(get("a")),
            Op::DeleteRange(delete("a")),
        ])),
        Command::DeleteRange(delete("b")),
        Command::Compact(Compact { revision: Revision(3), physical: false }),
        Command::Publish(MemberAttributes {
            member: MemberId(1),
            name: "one".into(),
            client_urls: vec!["http://a:2379".into()],
        }),
        Command::V2(v2::Request {
            path: v2::NodePath::parse("/a/b").unwrap(),
            change: v2::Change::Write(write),
        }),
        Command::Alarm(AlarmChange {
            alarm: Alarm { member: MemberId(1), kind: AlarmKind::NoSpace },
            active: true,
        }),
    ];
    for command in commands.into_iter().chain(auth.map(Command::Auth)) {
        member.apply_for(Caller::Anonymous, &command).unwrap();
    }
    format!("{:032x}", member.machine.view().digest())
}
