//! Tests the stored bytes of commands and small rows.

use crate::machine::member::{Member, delete, get, hex, key, limits, put, then};
use bytes::Bytes;
use quorate_core::command::{
    Alarm, AlarmChange, AlarmKind, Command, Compact, Compare, CompareResult, CompareTarget, DeleteRange,
    MemberAttributes, Op, Put, Txn, decode_command, encode_command,
};
use quorate_core::machine::MachineLimits;
use quorate_core::storage::{RowOp, StateReader, Table};
use quorate_core::types::{LeaseId, MemberId, Revision};

/// A command of each kind.
fn commands() -> [Command; 6] {
    let compare = Compare {
        range: key("a"),
        result: CompareResult::Less,
        target: CompareTarget::Value(Bytes::from_static(b"v")),
    };
    let txn = Txn {
        compare: vec![compare],
        success: vec![Op::Put(put("a", "1")), Op::Txn(then(vec![Op::DeleteRange(delete("b"))]))],
        failure: vec![Op::Range(get("a"))],
    };
    let alarm = Alarm { member: MemberId(300), kind: AlarmKind::NoSpace };
    let attributes =
        MemberAttributes { member: MemberId(7), name: "n".into(), client_urls: vec!["http://a".into()] };
    [
        Command::Put(Put { lease: LeaseId(9), ..put("foo", "bar") }),
        Command::DeleteRange(DeleteRange { range: key("foo"), prev_kv: true }),
        Command::Txn(txn),
        Command::Compact(Compact { revision: Revision(5), physical: true }),
        Command::Alarm(AlarmChange { alarm, active: true }),
        Command::Publish(attributes),
    ]
}

#[test]
fn the_bytes_of_a_command_never_change() {
    let commands = commands().map(|command| {
        let bytes = encode_command(&command);
        assert_eq!(decode_command(&bytes).as_ref(), Ok(&command));
        hex(&bytes)
    });
    insta::assert_snapshot!(commands.join("\n"), @r"
0f000000ada6658d02000003666f6f0362617212000000
09000000e3d979bd02000103666f6f0001
30000000aa57008e020002050301016100020301760201010161013100000000030001000201620000000161000000000000000000000000
050000004b1944970200030a01
07000000e2d39a3e020004ac020001
100000009c1adfcb02000507016e0108687474703a2f2f61
");
}

#[test]
fn the_small_rows_never_change() {
    let mut member = Member::new(10);
    member.apply(&Command::Put(put("a", "1"))).unwrap();
    member
        .apply(&Command::Alarm(AlarmChange {
            alarm: Alarm { member: MemberId(1), kind: AlarmKind::Corrupt },
            active: true,
        }))
        .unwrap();
    let attributes =
        MemberAttributes { member: MemberId(1), name: "n".into(), client_urls: vec!["http://a:2379".into()] };
    member.apply(&Command::Publish(attributes)).unwrap();
    member.persist();
    let mut rows = String::new();
    for name in ["format", "applied", "configuration", "members", "alarms"] {
        let row = member.store.get(Table::Meta, name.as_bytes()).unwrap().expect(name);
        rows += &format!("{name} {}\n", hex(&row));
    }
    insta::assert_snapshot!(rows, @r"
format 02000000b9fb32d70105
applied 17000000c99a195a01010304a5a492c0ce84a8e8bb01b1bbd3879dd5949242
configuration 27000000e02899f10101010001020201010d687474703a2f2f613a3233383002010d687474703a2f2f623a32333830
members 150000002c5d4ab801010101016e010d687474703a2f2f613a32333739
alarms 040000007568aad101010101
");
}

#[test]
fn the_rows_of_compactions_and_checkpoints_never_change() {
    let mut member = Member::with(MachineLimits { checkpoint_bytes: 0, ..limits(10) });
    member.apply(&Command::Put(put("a", "1"))).unwrap();
    member.apply(&Command::Put(put("a", "2"))).unwrap();
    member.apply(&Command::Compact(Compact { revision: Revision(3), physical: false })).unwrap();
    member.persist();
    member.compact_all();
    member.persist();
    let row = |name: &str| hex(&member.store.get(Table::Meta, name.as_bytes()).unwrap().unwrap());
    insta::assert_snapshot!(row("compacted"), @"020000004d0862c40106");
    let log = |key: &[u8]| {
        format!("{} {}", hex(key), hex(&member.store.get(Table::IndexLog, key).unwrap().unwrap()))
    };
    let mut rows: Vec<String> = member.store.keys(Table::IndexLog).map(|key| log(key)).collect();
    rows.push(row("checkpoint"));
    member.apply(&Command::Put(put("b", &"long ".repeat(200)))).unwrap();
    for row in &member.commits[0].1.rows {
        if let RowOp::Put { table: Table::Revisions | Table::IndexLog, key, value } = row {
            rows.push(format!("{} {}", hex(key), hex(value)));
        }
    }
    insta::assert_snapshot!(rows.join("\n"));
    assert_eq!([Table::Meta as u8, Table::Revisions as u8, Table::IndexLog as u8], [0, 1, 2]);
}
