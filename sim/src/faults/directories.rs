//! An operator moves or replaces the directories of a member by mistake.

use crate::engine::clock::MILLISECOND;
use crate::engine::counters::FaultClass;
use crate::engine::randomness::{Purpose, Rng};
use crate::engine::text::{Text, about};
use crate::faults::Fault;
use crate::faults::disks::Shortage;
use crate::faults::inject::{Inject, Script};
use crate::faults::scene::Scene;
use crate::faults::schedule::{Schedule, ScheduledFault};
use crate::member::event::Event;
use crate::member::host::Member;
use crate::member::store::SimStore;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The process dies, and an operator moves one of its directories away or replaces it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Mislay {
    pub member: usize,
    pub directory: Directory,
    pub down_ms: u64,
}

impl Inject for Mislay {
    const CLASS: FaultClass = FaultClass::Mislay;

    fn draw(schedule: &mut Schedule) {
        schedule.add_to_some(200, |member, rng| Self {
            member,
            directory: Directory::BadLogCopy,
            down_ms: rng.long_tail(50, 2_000),
        });
    }

    fn describe(&self) -> Text {
        let Self { member, directory, .. } = *self;
        about!([member], "{member} is killed, and an operator {directory}")
    }

    fn begin(&self, scene: &mut Scene) {
        let Self { member, directory, down_ms } = *self;
        scene.kill(member, down_ms * MILLISECOND);
        scene.then(move |scene| mislay(scene, member, directory));
    }

    fn prepare(&self, scene: &mut Scene) {
        scene.script::<EarlierStates>();
    }

    fn condemns(&self) -> Option<usize> {
        // The operator moves a log back.
        Some(self.member).filter(|_| !matches!(self.directory, Directory::Log | Directory::BadLogCopy))
    }
}

/// A directory that an operator moves by mistake.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize, derive_more::Display)]
pub enum Directory {
    #[display("moves its log away")]
    Log,
    /// The log is replaced by a bad copy: a segment is cut short, or two have swapped their names.
    #[display("replaces its log by a bad copy")]
    BadLogCopy,
    #[display("deletes its state store")]
    State,
    /// The state is replaced by its copy from the last start.
    #[display("puts back an earlier state store")]
    EarlierState,
    /// The state is replaced by that of another member.
    #[display("gives it the state store of another member")]
    OtherState,
}

/// The state of each member at its last start.
#[derive(Default)]
struct EarlierStates(BTreeMap<usize, SimStore>);

impl Script for EarlierStates {
    fn on_event(&mut self, scene: &mut Scene, member: usize, event: &Event) {
        if let Event::Started { .. } = event {
            self.0.insert(member, scene.members[member].store.copied());
        }
    }
}

/// Moves a directory of a stopped member away, or replaces it.
pub(super) fn mislay(scene: &mut Scene, member: usize, directory: Directory) {
    let host = &scene.world.members[member];
    // The copy could bring back a diverged state.
    if host.process.is_some() || host.lost || host.wiped || host.mislaid.is_any() || scene.members.damage.any
    {
        return;
    }
    let state = match directory {
        // Without a state, nothing shows that the member ever ran. The fault `Wipe` covers that case.
        Directory::Log if host.store.is_empty() => return,
        Directory::Log => return scene.change(member, move_log_away),
        Directory::BadLogCopy => return scene.change(member, copy_log_badly),
        // The last member of a cluster would wait for a state for ever, if its log no longer says that it is alone.
        _ if scene.members.current().len() == 1 => return,
        Directory::State => SimStore::default(),
        Directory::EarlierState => scene.script::<EarlierStates>().0.remove(&member).unwrap_or_default(),
        Directory::OtherState => {
            let other = &scene.members[(member + 1) % scene.outline.members];
            if other.state_lost || other.store.has_rot() { SimStore::default() } else { other.store.copied() }
        }
    };
    scene.change(member, |host| host.mislaid.state = Some(std::mem::replace(&mut host.store, state)));
}

fn move_log_away(host: &mut Member) {
    let garbage = host.disk.garbage;
    host.mislaid.log = Some(std::mem::take(&mut host.disk));
    host.disk.garbage = garbage;
}

fn copy_log_badly(host: &mut Member) {
    host.mislaid.log = Some(host.disk.clone());
    host.disk.cut_or_swap(host.disk_rng.stream(), host.proven.0);
}

/// How many of a thousand runs have members whose data is missing or unreadable at a start.
const MISSING_DATA_PERMILLE: u64 = 300;

/// When such faults happen.
const MISSING_DATA_MS: (u64, u64) = (2_000, 42_000);

/// Adds faults that make data missing or unreadable at a start. They have their own random stream. If an
/// operator changes the members, it is unknown which member can afford to lose its state. In such runs, only
/// the log is moved away and put back.
pub(crate) fn draw(seed: u64, members: usize, condemned: &[usize], faults: &mut Vec<ScheduledFault>) {
    let mut rng = Rng::new(seed, Purpose::Start, u64::MAX);
    if !rng.permille(MISSING_DATA_PERMILLE) {
        return;
    }
    let may_lose = !faults.iter().any(|item| matches!(item.fault, Fault::Reconfigure(_)));
    for _ in 0..rng.between(1, 4) {
        let at_ms = rng.between(MISSING_DATA_MS.0, MISSING_DATA_MS.1);
        let (member, down_ms, ms) =
            (rng.below(members as u64) as usize, rng.long_tail(50, 3_000), rng.long_tail(500, 4_000));
        let state = *rng.pick(&[Directory::State, Directory::EarlierState, Directory::OtherState]);
        let mut add = |fault| faults.push(ScheduledFault { at_ms, fault });
        match rng.below(4) {
            0 => add(Fault::Shortage(Shortage { member, down_ms, ms })),
            1 => (0..members).for_each(|member| add(Fault::Shortage(Shortage { member, down_ms, ms }))),
            2 if may_lose => {
                add(Fault::Mislay(Mislay { member: *rng.pick(condemned), directory: state, down_ms }))
            }
            _ => add(Fault::Mislay(Mislay { member, directory: Directory::Log, down_ms })),
        }
    }
}
