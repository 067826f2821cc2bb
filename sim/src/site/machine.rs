//! A machine: its flags, its disk, and the chores of its process.

use super::Checked;
use super::hardware::Hardware;
use super::process::{Process, View};
use super::start::Applying;
use crate::engine::checker::Checker;
use crate::engine::randomness::Rng;
use quorate_core::cluster::auto_join::{Plan, graduation, is_beyond_repair, seat};
use quorate_core::cluster::feature_level::FeatureLevel;
use quorate_core::cluster::joining::Place;
use quorate_core::cluster::lineage::NewLineage;
use quorate_core::cluster::revisions::bump_of_recovery;
use quorate_core::cluster::start::{
    Breakage, Data, LogFound, MemberData, Start, StartFlags, StateFound, Task, decide, first_members,
    newest_members,
};
use quorate_core::cluster::survivors::continue_alone;
use quorate_core::command::{Command, Put, Range};
use quorate_core::machine::{
    Machine as State, MachineLimits, MachineSettings, stored_applied, stored_revision,
};
use quorate_core::member::Body;
use quorate_core::types::{ClusterId, KeyRange, LogIndex, MemberId, Now};
use quorate_core::wal::{Identity, Recovered, Recovery, WalSettings};
use quorate_testkit::MemoryStore;
use quorate_testkit::disk::SimDisk;
use rand_core::RngCore as _;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const WAL: WalSettings = WalSettings { segment_bytes: 16 << 10, spare_segments: 0 };

#[derive(Clone, derive_more::Display)]
#[display("{name} of {tenant} at {url}")]
pub(super) struct Flags {
    pub name: String,
    pub url: String,
    /// The names and URLs of `--initial-cluster`.
    pub listed: BTreeMap<String, String>,
    pub token: &'static str,
    pub auto_join: bool,
    pub is_forced: bool,
    pub backup_to: Option<usize>,
    pub restore_from: Option<usize>,
    /// The owner of the clients. No member knows it. A tenant may read the keys of each prefix of its name.
    pub tenant: &'static str,
    /// `None`: memory and disk are unlimited.
    pub hardware: Option<Hardware>,
}

impl Flags {
    pub fn founder(&self) -> MemberId {
        self.id_at(&self.url)
    }

    pub fn identity(&self) -> Identity {
        Identity { cluster: self.plan().cluster, member: self.founder() }
    }

    /// The names and URLs of the other listed members.
    pub fn others(&self) -> impl Iterator<Item = (&String, &String)> {
        self.listed.iter().filter(|(name, _)| **name != self.name)
    }

    pub fn for_start(&self) -> StartFlags {
        StartFlags {
            auto_join: self.auto_join,
            is_existing: false,
            restores: self.restore_from.is_some(),
            is_forced: self.is_forced,
            is_sole: self.listed.len() == 1,
        }
    }

    fn id_at(&self, url: &str) -> MemberId {
        MemberId(seat(self.token, url).into())
    }

    pub fn founders(&self) -> Vec<(MemberId, Vec<String>)> {
        self.listed.values().map(|url| (self.id_at(url), vec![url.clone()])).collect()
    }

    pub fn plan(&self) -> Plan {
        let cluster = ClusterId(seat(self.token, &String::from_iter(self.listed.values().cloned())).into());
        Plan { cluster, restores: self.restore_from.is_some() }
    }
}

#[derive(Clone, Default)]
pub(super) struct Disk {
    pub log: SimDisk,
    pub store: MemoryStore,
    /// Every key that a process on this disk has applied. No client deletes one.
    pub keys: BTreeSet<String>,
}

impl Disk {
    pub fn read_log(&self, rng: &mut Rng) -> Option<Recovered> {
        let applied = stored_applied(&self.store).expect("the disk works").unwrap_or_default();
        self.log.recover(Recovery::new(applied.index, WAL, seed(rng))).ok()
    }

    /// A disk may lack its log, but has no damage.
    pub fn inspect(&self, rng: &mut Rng) -> Data {
        let Some(log) = self.read_log(rng) else {
            let state = StateFound::of(Ok(stored_applied(&self.store).expect("the disk works")), None);
            let Start::Reject(error) = decide(LogFound::Missing, state, false) else { return Data::Empty };
            return Data::Broken(Breakage {
                error,
                is_beyond_repair: is_beyond_repair(error, None),
                revision: stored_revision(&self.store).ok(),
                text: "the log is missing".into(),
            });
        };
        let identity = log.identity.clone();
        if log.planner.end().index == LogIndex(0) {
            Data::Joining(identity)
        } else if log.holds_only_bootstrap() {
            Data::Founding(identity)
        } else {
            let members =
                newest_members(&log, self.open_state(&log).configuration()).cloned().unwrap_or_default();
            Data::Member(MemberData { identity, members, outdated: None })
        }
    }

    pub fn open_state(&self, log: &Recovered) -> State<MemoryStore> {
        self.open_state_with(log, MachineLimits::default())
    }

    fn open_state_with(&self, log: &Recovered, limits: MachineLimits) -> State<MemoryStore> {
        let member = log.identity.member;
        // No story needs a later level. Its announcements would change the course of every seed.
        let limits = MachineLimits { feature_level: FeatureLevel::FIRST, ..limits };
        State::open(MachineSettings { member, incarnation: log.incarnation, limits }, self.store.clone())
            .expect("the disk works")
    }

    pub fn write(&mut self, log: &mut Recovered) {
        let (_, ops) = log.planner.seal().expect("there are new records");
        ops.iter().for_each(|op| self.log.apply(op).expect("the disk works"));
    }

    /// `quorate recover --yes`.
    pub fn recover(&mut self, now: Now, rng: &mut Rng) {
        let mut log = self.read_log(rng).expect("the member has served");
        let state = self.open_state(&log);
        let bump = bump_of_recovery(&log, &state, None, now.wall);
        continue_alone(&mut log, &state, None, bump, rng.lineage()).expect("the member has its state");
        self.write(&mut log);
    }
}

pub(super) fn seed(rng: &mut Rng) -> [u8; 32] {
    let mut seed = [0; 32];
    rng.stream().fill_bytes(&mut seed);
    seed
}

pub(super) fn all_keys() -> KeyRange {
    KeyRange { key: "\0".into(), end: "\0".into() }
}

pub(super) fn keys(view: &View) -> BTreeSet<String> {
    let all = Range { range: all_keys(), ..Range::default() };
    let found = view.range(&all).map(|reply| reply.kvs).unwrap_or_default();
    found.iter().map(|kv| String::from_utf8_lossy(&kv.key()).into_owned()).collect()
}

pub(super) enum Run {
    Stopped,
    Applying(Box<Applying>),
    Member(Box<Process>),
}

pub(super) struct Machine {
    pub flags: Flags,
    pub disk: Disk,
    pub run: Run,
    /// Turns in which a put has succeeded. A story may reset this.
    pub acknowledged: u64,
}

impl Machine {
    pub fn process(&mut self) -> Option<&mut Process> {
        if let Run::Member(process) = &mut self.run { Some(process) } else { None }
    }

    pub fn answers_at(&self, urls: &[String]) -> bool {
        urls.contains(&self.flags.url) && !matches!(self.run, Run::Stopped)
    }

    pub fn run_on(&mut self, log: Recovered, place: Option<Place>, now: Now, rng: &mut Rng) {
        let members =
            first_members(&log).cloned().or(place.map(|place| place.configuration)).unwrap_or_default();
        let limits = self.flags.hardware.map(Hardware::machine_limits).unwrap_or_default();
        let state = self.disk.open_state_with(&log, limits);
        self.run = Run::Member(Box::new(Process::open(log, state, members, &self.flags, now, rng)));
    }

    /// The next task with which a member gets ready.
    pub fn do_chores(&mut self, now: Now, rng: &mut Rng) {
        let Run::Member(process) = &mut self.run else { return };
        let (view, own) = (process.view.clone(), process.identity());
        if !own.has_leader {
            return;
        }
        let lineage = NewLineage { began: now.wall, ..rng.lineage() };
        match process.readiness.next(&view, own.fresh, now.monotonic, lineage, "key".into()) {
            Task::Compare(command) => process.propose(&command),
            Task::Read => process.read(),
            Task::Announce(commands) => commands.iter().for_each(|command| process.propose(command)),
            Task::CreateUsers => unreachable!("no machine has --users-file"),
            Task::Announced => process.is_announced = true,
            Task::Graduate => {
                if let Some(change) = graduation(own.member, &view.members(), self.flags.listed.len()) {
                    process.request(Body::Reconfigure(change));
                }
            }
            Task::CheckBackup if view.is_superseded() => process.readiness.on_backup_checked(),
            Task::CheckBackup | Task::Wait => {}
            Task::Serve => process.is_ready = true,
        }
    }

    pub fn put(&mut self, number: u64) {
        let key = format!("{}/{number}", self.flags.tenant).into();
        if let Some(process) = self.process().filter(|process| process.is_ready) {
            process.propose(&Command::Put(Put { key, ..Put::default() }));
        }
    }

    /// A member that has acknowledged a put has every earlier key of its disk, and none of another tenant.
    pub fn check_served_keys(&self) -> Checked {
        let Run::Member(process) = &self.run else { return Ok(()) };
        let (served, flags) = (keys(&process.view), &self.flags);
        let is_own =
            |key: &str| key.split_once('/').is_some_and(|(tenant, _)| flags.tenant.starts_with(tenant));
        if let Some(key) = served.iter().find(|key| !is_own(key)) {
            return Err((Checker::Lineage, format!("{flags} serves the key {key} of another cluster")));
        }
        let lost = self.disk.keys.difference(&served).next();
        lost.map_or(Ok(()), |key| Err((Checker::LastCopy, format!("{flags} has dropped the key {key}"))))
    }
}
