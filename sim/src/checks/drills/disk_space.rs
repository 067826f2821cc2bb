//! A sole voter rejects puts exactly while its disk is low, recovers by itself, and ignores stray messages.

use super::store::{MEMBER, machine};
use crate::{checks::ensure::ensure, engine::randomness::Rng};
use quorate_core::command::{Command, Put, prepare};
use quorate_core::consensus::{Envelope, Limits, RaftMessage, Settings};
use quorate_core::member::{self, Body, LogEffect, LogInput, Request, StateEffect, StateInput, WalWork};
use quorate_core::types::{ClusterId, LocalRequestId, MemberId, Now, Term};
use quorate_core::wal::{Identity, Planner, WalSettings, bootstrap_entries};

pub(super) fn drill(rng: &mut Rng) -> Result<(), String> {
    let (entries, voters) = bootstrap_entries(&[(MEMBER, Vec::new())]);
    let sizes = WalSettings { segment_bytes: 8 << 10, spare_segments: 1 };
    let wal = Planner::bootstrap(Identity { cluster: ClusterId(1), member: MEMBER }, entries, sizes, [0; 32]);
    let settings = Settings {
        member: MEMBER,
        incarnation: wal.incarnation,
        heartbeat_interval: member::DISK_INTERVAL,
        election_timeout: member::DISK_INTERVAL * 10,
        pre_vote: true,
        advance_first_election: true,
        priority: 1,
        strict_reconfig: true,
        learners_max: 1,
        seed: [0; 32],
        limits: Limits::default(),
    };
    let (mut now, mut inbox, mut is_low) = (Now::default(), Vec::new(), false);
    let (mut log, mut state) = member::open(settings, Default::default(), wal, voters, machine(), now);
    let put = prepare(Default::default(), &Command::Put(Put { key: "k".into(), ..Put::default() }));
    for phase in 0..6 {
        let free: u64 = if phase == 0 { 900 } else { *rng.pick(&[1, 250, 300, 330, 900]) };
        // The reserve is 256 MiB, and the alarm lasts until a quarter more is free.
        is_low = free < if is_low { 320 } else { 256 };
        let disk = member::FileSystem { total_bytes: 1 << 30, free_bytes: free << 20 };
        let (local_id, body, mut rejected) = (LocalRequestId(phase), Body::Propose(put.clone()), None);
        let request = LogInput::Client(Request { local_id, deadline: None, require_leader: false, body });
        let ([from, to], term) = ([2, 2].map(|most| MemberId(rng.between(1, most))), Term(99));
        inbox.push(LogInput::Peer(Envelope { from, to, term, message: RaftMessage::TimeoutNow.into() }));
        for turn in 0..50 {
            now.monotonic = now.monotonic + member::DISK_INTERVAL;
            inbox.extend([LogInput::Wake, LogInput::Disk(member::DiskSpace { state: disk, wal: disk })]);
            inbox.extend((turn == 40).then(|| request.clone()));
            let (mut of_log, mut of_state) = (Vec::new(), Vec::new());
            inbox.drain(..).for_each(|input| log.step(now, input, &mut of_log));
            log.flush(now, &mut of_log);
            for effect in of_log {
                match effect {
                    LogEffect::Wal(WalWork::Write { number, .. }) => {
                        inbox.push(LogInput::Wal(member::WalDone::Durable(number)));
                    }
                    LogEffect::State(message) => state.step(now, StateInput::Log(message), &mut of_state),
                    LogEffect::Reply(_, reply, _) => rejected = Some(reply.is_err()),
                    _ => {}
                }
            }
            state.flush(now, &mut of_state);
            for effect in of_state {
                match effect {
                    StateEffect::Log(message) => inbox.push(LogInput::State(message)),
                    StateEffect::Reply(_, Ok(_), _) => rejected = Some(false),
                    StateEffect::Store(member::StoreWork::Persist { .. }) => {
                        ensure!(free > 1, "a member writes rows to an exhausted disk");
                    }
                    _ => {}
                }
            }
        }
        let found = (rejected, !state.view().alarms().is_empty());
        ensure!(found == (Some(is_low), is_low), "with {free} MiB free, rejection and alarm are {found:?}");
        ensure!(log.status().term < term, "member {MEMBER} accepts a message from {from} to {to}");
    }
    Ok(())
}
