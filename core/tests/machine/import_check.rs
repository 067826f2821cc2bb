//! Members that start from files compare their content once. They may have replayed different entries of
//! etcd.

use crate::machine::backup::{destination, import, save};
use crate::machine::member::{Member, limits, put, settings};
use quorate_core::command::{Command, ImportStep, LeaseGrant, Put, encode_for};
use quorate_core::consensus::{Configuration, Payload};
use quorate_core::kv::auth::{AuthChange, AuthRevision};
use quorate_core::machine::{Machine, MachineEffect};
use quorate_core::types::{LeaseId, MemberId, RequestId};
use quorate_etcd::Destination;

const VOTERS: [MemberId; 3] = [MemberId(1), MemberId(2), MemberId(3)];

/// The log of etcd. The user `a` sorts before the user that exists already.
fn commands() -> Vec<Command> {
    let add_user = |name: &str| Command::Auth(AuthChange::AddUser { name: name.into(), password_hash: None });
    vec![
        add_user("root"),
        Command::Put(put("k", "1")),
        add_user("a"),
        Command::LeaseGrant(LeaseGrant { lease: LeaseId(5), ttl_s: 60 }),
        Command::Put(Put { lease: LeaseId(5), ..put("k", "2") }),
        Command::Auth(AuthChange::GrantRole { user: "root".into(), role: "root".into() }),
        Command::Auth(AuthChange::Enable { token_key: "".into() }),
    ]
}

/// A member whose database had applied the first `applied` commands. It has hashed its content.
fn imported(commands: &[Command], applied: usize) -> Member {
    let mut member = Member::new(10);
    commands[..applied].iter().for_each(|command| drop(member.apply(command).unwrap()));
    let view = member.machine.view();
    let configuration = Configuration { voters: VOTERS.into(), ..Configuration::default() };
    let to = Destination { applied: view.applied(), configuration, ..destination() };
    (member.store, _) = import(&save(&view, 1_000), &to).unwrap();
    member.machine = Machine::open(settings(limits(10)), member.store.clone()).unwrap();
    member.commits.clear();
    let mut auth = member.machine.view().auth().clone();
    for command in &commands[applied..] {
        let caller = auth.replay_etcd("root", AuthRevision(u64::MAX), command);
        member.apply_payload(Payload::Command {
            request: RequestId::of_etcd(0),
            command: encode_for(caller, command),
        });
    }
    for token_key in ["first", "second"] {
        member.apply(&Command::Import(ImportStep::Begin { token_key: token_key.into() })).unwrap();
    }
    member
}

fn report(of: &Member, member: MemberId) -> Command {
    of.machine.view().import_check().unwrap().next_command(member, "".into())
}

#[test]
fn the_state_does_not_depend_on_the_entry_in_the_database() {
    let describe = |member: Member| {
        let view = member.machine.view();
        assert_eq!(view.auth().token_key(), "first");
        let users: Vec<_> = view.auth().users().map(|(_, user)| user.clone()).collect();
        (member.machine.digest(), users, view.leases().collect::<Vec<_>>())
    };
    let commands = commands();
    for applied in 0..commands.len() {
        assert_eq!(describe(imported(&commands, applied)), describe(imported(&commands, commands.len())));
    }
}

#[test]
fn only_members_with_the_content_of_a_quorum_continue() {
    let commands = commands();
    for differs_at in 1..commands.len() {
        let mut others = commands.clone();
        others[differs_at] = Command::Auth(AuthChange::AddRole { name: "other".into() });
        let mut right = imported(&commands, 0);
        let mut wrong = imported(&others, 0);
        let reports = [report(&wrong, VOTERS[0]), report(&right, VOTERS[1]), report(&right, VOTERS[2])];
        for (number, command) in reports.iter().enumerate() {
            right.apply(command).unwrap();
            let stops = wrong.effects(command).iter().any(|effect| matches!(effect, MachineEffect::Fatal(_)));
            assert_eq!((right.machine.view().import_check().is_none(), stops), (number == 2, number == 2));
        }
    }
}
