//! Tests what the log half of a follower does on a disk that fills.

use crate::tour::member::{Member, errors, forwards, put};
use quorate_core::command::{Command, DeleteRange, Put, RequestError, encode_command};
use quorate_core::consensus::{Entry, Envelope, Message, Payload, RaftMessage, Room};
use quorate_core::member::{
    DiskSpace, FileSystem, LogEffect, LogInput, MemberSettings, SpaceAlarms, ToLogHalf, ToStateHalf,
};
use quorate_core::types::{Incarnation, KeyRange, LogId, LogIndex, MemberId, RequestId, Revision, Term};
use std::time::Duration;

/// Lets seconds pass with this free space on a disk of 600 MiB with a reserve of 200 MiB.
fn live(member: &mut Member, seconds: u64, free_mebibytes: u64) -> Vec<LogEffect> {
    let disk = FileSystem { total_bytes: 600 << 20, free_bytes: free_mebibytes << 20 };
    for _ in 0..seconds {
        member.now += Duration::from_secs(1);
        member.receive_heartbeat();
        member.step(LogInput::Disk(DiskSpace { state: disk, wal: disk }));
    }
    member.take_effects()
}

fn apply(member: &mut Member, alarms: SpaceAlarms) {
    let index = LogIndex(3);
    let revision = Revision(0);
    let compacted = Revision(0);
    member.step(LogInput::State(ToLogHalf::Applied {
        index,
        revision,
        compacted,
        size: Default::default(),
        alarms,
    }));
}

fn rejects_puts(member: &mut Member) -> bool {
    let local_id = member.request(put(), None);
    // Nobody appends the put, so a follower would send it again.
    member.step(LogInput::Cancel(local_id));
    errors(&member.take_effects()) == [(local_id, RequestError::NoSpace)]
}

#[test]
fn a_follower_reports_its_low_disk_and_still_forwards_puts() {
    let mut member = Member::following(MemberSettings::default());
    for (free_mebibytes, room) in [(201, None), (199, Some(Room::Low)), (240, Some(Room::Low)), (260, None)] {
        assert_eq!(forwards(&live(&mut member, 1, free_mebibytes)), 0, "a follower proposes no alarm");
        let reported = live(&mut member, 1, free_mebibytes).into_iter().find_map(|effect| match effect {
            LogEffect::Send(Envelope { message: Message::Raft(RaftMessage::Fitness(of)), .. }) => {
                Some(of.room)
            }
            _ => None,
        });
        assert_eq!(reported.filter(|room| *room != Room::Enough), room, "with {free_mebibytes} MiB");
        assert!(!rejects_puts(&mut member));
    }
}

#[test]
fn the_disk_alarm_keeps_puts_out_of_the_log() {
    let mut member = Member::following(MemberSettings::default());
    apply(&mut member, SpaceAlarms { disk: Some(MemberId(3)), ..SpaceAlarms::default() });
    assert_eq!(forwards(&live(&mut member, 3, 500)), 0, "only the leader clears the alarm");
    assert!(rejects_puts(&mut member));
}

#[test]
fn a_full_follower_drops_large_puts_but_no_deletes() {
    let large = || vec![1; 100 << 10].into();
    let put = Command::Put(Put { key: large(), ..Put::default() });
    let range = KeyRange { key: large(), end: "".into() };
    let delete = Command::DeleteRange(DeleteRange { range, prev_kv: false });
    let appends = |command: &Command, free_mebibytes| {
        let mut member = Member::following(MemberSettings::default());
        live(&mut member, 1, free_mebibytes);
        let request = RequestId { member: MemberId(2), incarnation: Incarnation(1), sequence: 1 };
        let id = LogId { term: Term(2), index: LogIndex(4) };
        let entries =
            vec![Entry { id, payload: Payload::Command { request, command: encode_command(command) } }];
        let previous = member.half.consensus().last();
        member.receive(Message::Raft(RaftMessage::Append {
            previous: previous.into(),
            entries,
            commit: LogIndex(0),
            round: 0,
        }));
        member.half.consensus().last() == id
    };
    assert_eq!([appends(&put, 63), appends(&put, 1), appends(&delete, 1)], [true, false, true]);
}

#[test]
fn rows_are_held_while_the_disk_is_exhausted() {
    let mut member = Member::following(MemberSettings::default());
    for (free_mebibytes, room) in [(3, 0), (5, 1 << 20), (3_000, u64::MAX)] {
        let effects = live(&mut member, 1, free_mebibytes);
        assert!(effects.contains(&LogEffect::State(ToStateHalf::RowRoom(room))), "{effects:?}");
    }
}
