//! Faults and phases in words.

use super::{Kind, Lane, Recording, words};
use crate::engine::clock::{MILLISECOND, Nanos};
use crate::engine::event::Phase;
use crate::faults::schedule::{Fault, Schedule};
use serde_json::Value;

impl Recording {
    pub fn add_fault(&mut self, at: Nanos, fault: &Fault, schedule: &Schedule) {
        let value = serde_json::to_value(fault).expect("plain data");
        let field = |name| value.as_object()?.values().next()?.get(name).and_then(Value::as_u64);
        let member = field("member").map(|member| member as usize);
        let until = field("ms").map(|ms| (at + ms * MILLISECOND).min(schedule.chaos_end_ms * MILLISECOND));
        let lane = member.map_or(Lane::Cluster, Lane::Member);
        let end = until.map_or_else(String::new, |until| format!(", until {}", words::seconds(until)));
        self.add(at, lane, Kind::Fault { until }, format!("fault: {}{end}", describe(fault, lane)));
    }

    pub(crate) fn add_phase(&mut self, at: Nanos, phase: Phase, schedule: &Schedule) {
        let (kind, text) = match (phase, &schedule.standing_cut) {
            (Phase::Cut, Some(cut)) => {
                let text = format!("fault: {}, until all faults are healed", describe(cut, Lane::Cluster));
                (Kind::Fault { until: None }, text)
            }
            (Phase::Alive, _) => (Kind::Milestone, "from now on, every member must serve".into()),
            (Phase::Stopping, _) => (Kind::Milestone, "clients stop, and all members must catch up".into()),
            _ => return,
        };
        self.add(at, Lane::Cluster, kind, text);
    }
}

/// `name`: the member in the fault's field `member`.
fn describe(fault: &Fault, name: Lane) -> String {
    let side = |bits: u64| words::names((0..64).filter(|member| bits >> member & 1 == 1));
    match *fault {
        Fault::Kill { at_write: true, .. } => format!("{name} will be killed during its next write"),
        Fault::Kill { .. } => format!("{name} is killed"),
        Fault::KillAll { .. } => "all members are killed".into(),
        Fault::KillTogether { side: bits, .. } => format!("{} are killed together", side(bits)),
        Fault::Storm { times, .. } => format!("the next {times} leaders will die soon after their election"),
        Fault::Pause { .. } => format!("{name} is paused"),
        Fault::OneWay { member, inbound, .. } => {
            format!("all messages {} {} are lost", if inbound { "to" } else { "from" }, Lane::Member(member))
        }
        Fault::Symmetric { side: bits, .. } => format!("a partition separates {} from the rest", side(bits)),
        Fault::Bridge { middle, .. } => format!("only {} connects two halves", Lane::Member(middle)),
        Fault::Star { middle, .. } => format!("every member reaches only {}", Lane::Member(middle)),
        Fault::Chain { first, .. } => {
            format!("members reach only their neighbours in a row from {}", Lane::Member(first))
        }
        Fault::Loss { permille, .. } => format!("{} % of messages are lost", permille / 10),
        Fault::Duplicate { permille, .. } => format!("{} % of messages arrive twice", permille / 10),
        Fault::Reorder { permille, .. } => format!("{} % of messages are reordered", permille / 10),
        Fault::DelayTail { most_ms, .. } => format!("some messages are up to {most_ms} ms late"),
        Fault::SlowDisk { sync_ms, .. } => format!("syncs of {name} take up to {sync_ms} ms"),
        Fault::SlowCpu { turn_us, .. } => format!("each turn of {name} takes {turn_us} µs longer"),
        Fault::FsyncError { .. } => format!("the next sync of {name} will fail, and may lose its data"),
        Fault::DiskFull { .. } => format!("the disk of {name} is full"),
        Fault::BitRot { .. } | Fault::LogRot { .. } => format!("a bit flips in the synced log of {name}"),
        Fault::ReadError { .. } => format!("a read of the state store of {name} will fail"),
        Fault::ApplyReadError { .. } => format!("a read will fail while {name} applies entries"),
        Fault::HubReadError { times, .. } => format!("{times} reads of the watch hub of {name} will fail"),
        Fault::Inspect { .. } => format!("an operator browses {name} and restores a backup of it"),
        Fault::RowRot { .. } => format!("a row in the state store of {name} is damaged"),
        Fault::MemoryRot { .. } => format!("a bit flips in the memory of {name}"),
        Fault::JournalRot { .. } => format!("{name} is killed, and its state store's journal is damaged"),
        Fault::ClockDrift { ppm, .. } => format!("the clocks of {name} drift by {:+} %", ppm / 10_000),
        Fault::LeaseDrift { ppm, .. } => format!("all clocks drift by {} %, fast or slow", ppm / 10_000),
        Fault::ClockOffset { wall_ms, .. } | Fault::ClockStep { wall_ms, .. } => {
            format!("the wall clock of {name} jumps by {wall_ms:+} ms")
        }
        Fault::ClockStrobe { wall_ms, .. } => {
            format!("the wall clock of {name} keeps jumping by {wall_ms:+} ms and back")
        }
        Fault::Compaction { .. } => "clients compact to the newest revision".into(),
        Fault::Transfer { deaf_ms: 0, .. } => "leadership is transferred".into(),
        Fault::Transfer { deaf_ms, .. } => {
            format!("leadership is transferred, and the old leader receives nothing for {deaf_ms} ms")
        }
        Fault::LoseSync { .. } => {
            format!("{name} will be killed, and its state store will lose its newest sync")
        }
        Fault::Stutter { gap_us, .. } => format!("up to {gap_us} µs pass between two effects of {name}"),
        Fault::Ill { illness, leads } => {
            format!("{} is ill: {illness}", if leads { "the leader" } else { "a follower" })
        }
        Fault::Tiny => "windows, batches and segments are tiny in this run".into(),
        Fault::Wipe { .. } => format!("{name} is killed and restarts with an empty disk"),
        Fault::Shortage { .. } => format!("{name} is killed, and then cannot open some files"),
        Fault::OldCopy { .. } => {
            format!("{name} is killed, and a second process runs on an old copy of its data")
        }
        Fault::Mislay { directory, .. } => {
            format!("{name} is killed, and an operator mislays a directory: {directory:?}")
        }
        Fault::LoseStates { spared, .. } => {
            format!("{} lags, then all other members lose their state stores", Lane::Member(spared))
        }
        Fault::SnapshotCut { .. } => "the next snapshot transfer will be cut off".into(),
        Fault::SnapshotFlip => "a bit will flip in the next snapshot transfer".into(),
        Fault::SenderKill { .. } => "the sender of the next snapshot will die".into(),
        Fault::ReceiverKill { .. } => "the receiver of the next snapshot will die".into(),
        _ => format!("{fault:?} ({name})"),
    }
}
